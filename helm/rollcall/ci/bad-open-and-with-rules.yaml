# Must be refused: open access together with access rules.
# refused: access.open: cannot be combined with access rules. Remove either access.open or access.secretName
access: {secretName: rules, open: true}
insecure: true
