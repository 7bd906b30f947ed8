# A pod with a file system, which an ordinary user writes to, and a raw volume that nodes can share.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db}
spec:
  storageClassName: hedgerow
  accessModes: [ReadWriteOncePod]
  resources: {requests: {storage: 64Mi}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: raw}
spec:
  storageClassName: hedgerow
  accessModes: [ReadWriteMany]
  volumeMode: Block
  resources: {requests: {storage: 64Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: block}
spec:
  hostNetwork: true
  automountServiceAccountToken: false
  tolerations: [{operator: Exists}]
  restartPolicy: Never
  securityContext: {fsGroup: 1000}
  containers:
    - name: db
      image: localhost/busybox:test
      command: [writer, /data/file, /reports/db]
      securityContext: {runAsUser: 1000}
      volumeMounts: [{name: db, mountPath: /data}, {name: reports, mountPath: /reports}]
    - name: raw
      image: localhost/busybox:test
      command: [writer, /dev/raw, /reports/raw]
      volumeDevices: [{name: raw, devicePath: /dev/raw}]
      volumeMounts: [{name: reports, mountPath: /reports}]
  volumes:
    - {name: db, persistentVolumeClaim: {claimName: db}}
    - {name: raw, persistentVolumeClaim: {claimName: raw}}
    - {name: reports, hostPath: {path: /tmp}}
