# A pod of an ordinary user on a share.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: home}
spec:
  storageClassName: hedgerow
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 64Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: files}
spec:
  hostNetwork: true
  automountServiceAccountToken: false
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  tolerations: [{operator: Exists}]
  securityContext: {runAsUser: 1000}
  containers:
    - name: home
      image: localhost/busybox:test
      # It stays, so that the share is still mounted when its node goes down.
      command: [sh, -c, "writer /data/file /reports/home; sleep 3600"]
      volumeMounts: [{name: home, mountPath: /data}, {name: reports, mountPath: /reports}]
  volumes:
    - {name: home, persistentVolumeClaim: {claimName: home}}
    - {name: reports, hostPath: {path: /tmp}}
