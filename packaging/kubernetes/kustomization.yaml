# Three nodes on three machines: kubectl apply -k packaging/kubernetes. docs/deploy/install.md has the steps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: wormfs
resources:
  - namespace.yaml
  - network.yaml
  - nodes.yaml
  # - mount-example.yaml
images:
  - name: wormfs
    newName: localhost/wormfs  # replace localhost by the registry to which you pushed the image
    newTag: 0.7.0
