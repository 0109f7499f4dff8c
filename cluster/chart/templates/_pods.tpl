{{/*
The fields that all pods have in common.
*/}}
{{- define "embergrid.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- range $field, $value := dict "securityContext" .Values.podSecurityContext "imagePullSecrets" .Values.imagePullSecrets "nodeSelector" .Values.nodeSelector "tolerations" .Values.tolerations "priorityClassName" .Values.priorityClassName }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/*
A container that runs files of scripts/ as one script. Takes (list $ name...). They are inlined, because a hook runs before
the release's ConfigMaps exist.
*/}}
{{- define "embergrid.container" -}}
{{- $ := first . -}}
image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag | default $.Chart.AppVersion }}{{ with $.Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ $.Values.image.pullPolicy }}
{{- with $.Values.securityContext }}
securityContext:
  {{- toYaml . | nindent 2 }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
command: [bash, -euo, pipefail, -c]
args:
  - |
    {{- range rest . }}
    {{- /* Without comments, so that editing one restarts no pod. Kubernetes would expand $(VARIABLE), and read $$ as $. */}}
    {{- regexReplaceAll "(?m)^ *(#.*)?\n" ($.Files.Get (printf "scripts/%s.sh" .)) "" | trim | nindent 4 }}
    {{- end }}
{{- end }}

{{/*
The credentials for the Kubernetes API, as a volume: the automatic mount would give them to the node's container too.
*/}}
{{- define "embergrid.apiVolume" -}}
- name: api
  projected:
    sources:
      - serviceAccountToken: { path: token }
      - configMap: { name: kube-root-ca.crt }
{{- end }}

{{- define "embergrid.apiMount" -}}
- { name: api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
{{- end }}

{{/*
The source of ca.crt, as an entry of a projected volume. Takes (list $ optional).
*/}}
{{- define "embergrid.caSource" -}}
{{- $ := first . -}}
- {{ ternary "configMap" "secret" (empty $.Values.tls.existingSecret) }}:
    name: {{ $.Values.tls.existingSecret | default (printf "%s-ca" (include "embergrid.fullname" $)) }}
    items: [{ key: ca.crt, path: ca.crt }]
    optional: {{ last . }}
{{- end }}

{{/*
The administrator as a client of the Service: the volume, which takes (list $ optional), its mount and the environment.
*/}}
{{- define "embergrid.clientVolume" -}}
- name: client
  projected:
    sources:
      {{- include "embergrid.caSource" . | nindent 6 }}
      - secret:
          name: {{ include "embergrid.authSecret" (first .) }}
          items: [{ key: admin-token, path: token }]
          optional: {{ last . }}
{{- end }}

{{- define "embergrid.clientMount" -}}
- { name: client, mountPath: /etc/embergrid/client, readOnly: true }
{{- end }}

{{- define "embergrid.clientEnv" -}}
- { name: EMBERGRID_ADDR, value: "{{ include "embergrid.host" . }}:{{ .Values.service.port }}" }
- { name: EMBERGRID_CA, value: /etc/embergrid/client/ca.crt }
- { name: EMBERGRID_TOKEN_FILE, value: /etc/embergrid/client/token }
{{- end }}
