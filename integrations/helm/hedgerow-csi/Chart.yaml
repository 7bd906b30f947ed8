apiVersion: v2
name: hedgerow-csi
description: The CSI driver for volumes of a Hedgerow cluster
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.28.0-0"
