replicas: 5
pool:
  storageClass: local
locations:
  - {dataCentre: ams, rack: r1}
  - {dataCentre: fra}
api:
  certificateSecret: hedgerow-api
nvme: true
keySecret: hedgerow-keys
nodeSelector: {storage: "true"}
tolerations: [{key: storage, operator: Exists}]
