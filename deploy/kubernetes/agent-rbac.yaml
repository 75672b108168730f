# What the agents of a region may do in the cluster they scale: only in this namespace, only deployments.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mesh-agent
  namespace: shop-services
rules:
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, patch]
  # What a failover does not start.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [list]
  # Why a pod is pending, whether there may be more, and whether something else sets the replicas.
  - apiGroups: [""]
    resources: [pods, resourcequotas]
    verbs: [list]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mesh-agent
  namespace: shop-services
subjects:
  - kind: Group
    name: mesh-agents
    apiGroup: rbac.authorization.k8s.io
roleRef:
  kind: Role
  name: mesh-agent
  apiGroup: rbac.authorization.k8s.io
