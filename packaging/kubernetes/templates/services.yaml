# Where clients begin: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "balsa.labels" . | nindent 4 }}
spec:
  selector: {{- include "balsa.labels" . | nindent 4 }}
  ports:
    - {name: client, port: 7400}
---
# A name for each pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "balsa.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node is not ready until it has found the others.
  publishNotReadyAddresses: true
  selector: {{- include "balsa.labels" . | nindent 4 }}
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
