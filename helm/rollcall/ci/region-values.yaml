# Nodes in a second region, which join the voters' release and never vote.
insecure: true
fullnameOverride: rollcall-asia
clusterDomain: asia.example
bootstrap: false
extraJoin:
  - rollcall-0.rollcall-peers.rollcall.svc.europe.example:7402
  - rollcall-1.rollcall-peers.rollcall.svc.europe.example:7402
  - rollcall-2.rollcall-peers.rollcall.svc.europe.example:7402
extraEnv:
  - {name: ROLLCALL_NEVER_VOTES, value: "true"}
alerts:
  RollcallFailureToleranceZero: {enabled: false}
