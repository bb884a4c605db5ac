# Must be refused: an origin without a scheme.
# refused: at '/allowedOrigins/0': 'shop.example.com' does not match pattern '^[a-z][a-z0-9+.-]*://[^/\\s]+$'
insecure: true
allowedOrigins: [shop.example.com]
