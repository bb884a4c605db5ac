# Must be refused: backups without a persistent volume.
# refused: at '/backup/existingClaim': minLength: got 0, want 1
insecure: true
backup: {enabled: true}
