# Must be refused: a pod label that overrides the selector.
# refused: podLabels: the label app.kubernetes.io/name is reserved for the chart's selectors. Use a different label
insecure: true
podLabels: {app.kubernetes.io/name: gate}
