# The pods need no access to the API server.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "seqsvr.metadata" (list . "") | nindent 2 }}
automountServiceAccountToken: false
