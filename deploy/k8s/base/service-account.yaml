# Generated from deploy/helm/seqsvr by scripts/chart-copies.ts.
# The pods need no access to the API server.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: seqsvr
automountServiceAccountToken: false
