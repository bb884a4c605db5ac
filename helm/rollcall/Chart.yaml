apiVersion: v2
name: rollcall
description: A replicated gateway that lets services call devices over long-lived connections.
type: application
version: 0.4.0
appVersion: 0.4.0
# The `sleep` action of preStop hooks requires Kubernetes 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [devices, gateway, grpc, raft]
annotations:
  artifacthub.io/license: Apache-2.0
