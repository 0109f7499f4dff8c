apiVersion: v1
kind: Service
metadata:
  {{- include "embergrid.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "embergrid.selectorLabels" . | nindent 4 }}
  ports:
    - { name: client, port: {{ .Values.service.port }}, targetPort: client }
---
# The seed of the nodes, which must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "embergrid.metadata" (list . "-headless") | nindent 2 }}
    app.kubernetes.io/component: discovery
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "embergrid.selectorLabels" . | nindent 4 }}
  ports:
    - { name: client, port: 7700, targetPort: client }
    - { name: peer, port: 7701, targetPort: peer, protocol: UDP }
    - { name: peer-tcp, port: 7701, targetPort: peer-tcp, protocol: TCP }
