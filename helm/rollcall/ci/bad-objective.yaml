# Must be refused: an objective with no error budget.
# refused: at '/alerts/RollcallClusterFaultBurnRate/objectivePercent': exclusiveMaximum: got 100, want 100
insecure: true
alerts: {RollcallClusterFaultBurnRate: {objectivePercent: 100}}
