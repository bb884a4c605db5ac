# Must be refused: an environment variable that the chart manages.
# refused: at '/extraEnv/0/name': 'not' failed
insecure: true
extraEnv: [{name: ROLLCALL_NAME, value: n1}]
