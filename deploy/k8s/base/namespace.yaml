apiVersion: v1
kind: Namespace
metadata:
  name: seqsvr
  labels:
    # All pods meet the strictest Pod Security Standard.
    pod-security.kubernetes.io/enforce: restricted
