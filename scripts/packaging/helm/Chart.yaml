apiVersion: v2
name: marline
description: A distributed key-value store with Redis's protocol, which does not lose acknowledged writes
type: application
version: 1.1.0
kubeVersion: ">=1.27.0-0"
