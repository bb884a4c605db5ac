# Must be refused: a PodMonitor has no Service whose labels it could copy.
# refused: at '/monitoring/podMonitor/targetLabels': maxItems: got 1, want 0
insecure: true
monitoring: {podMonitor: {enabled: true, targetLabels: [team]}}
