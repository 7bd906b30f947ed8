apiVersion: v2
name: hedgerow
description: A Hedgerow storage cluster, with one node in each pod
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.28.0-0"
