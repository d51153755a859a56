# Gives each node a name that outlives its pod: wormfs-0.wormfs.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata:
  name: wormfs
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # nodes need each other to become ready
  selector:
    app.kubernetes.io/name: wormfs
  ports:
    - {name: streams, port: 7400}
    - {name: grpc, port: 7401}
---
# The web page and the REST API.
apiVersion: v1
kind: Service
metadata:
  name: wormfs-admin
spec:
  sessionAffinity: ClientIP
  publishNotReadyAddresses: true  # no pod is ready without a master, or while stripes are spread
  selector:
    app.kubernetes.io/name: wormfs
  ports:
    - {name: https, port: 7443, appProtocol: https}
