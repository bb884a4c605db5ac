# Must be refused: both monitors, which would scrape every node twice.
# refused: at '': 'not' failed
insecure: true
monitoring: {serviceMonitor: {enabled: true}, podMonitor: {enabled: true}}
