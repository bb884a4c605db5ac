# Must be refused: a grace period too short for a node to wait and drain.
# refused: terminationGracePeriodSeconds: 60 s is too short, so a node could be killed while it waits or drains. Set it to at least 670 s to cover preStopTurnSeconds, preStopSleepSeconds and drainGraceSeconds, or to 0 to calculate it automatically
insecure: true
drainGraceSeconds: 60
terminationGracePeriodSeconds: 60
