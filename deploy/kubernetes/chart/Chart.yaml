apiVersion: v2
name: coord
description: A Raft cluster for keys, locks and jobs, with its workers and console
type: application
version: 0.14.0
appVersion: "0.14.0"
kubeVersion: ">=1.31.0-0"
