# Must be refused: an upload container without an image.
# refused: at '/backup/upload': missing property 'image'
insecure: true
backup: {enabled: true, existingClaim: backups, upload: {command: [upload]}}
