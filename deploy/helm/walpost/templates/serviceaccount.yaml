{{ include "walpost.forEachRelay" (dict "root" . "name" "walpost.serviceAccounts") }}

{{- define "walpost.serviceAccounts" }}
{{- if (.Values.serviceAccount).create }}
{{- $name := include "walpost.serviceAccount" . }}
{{- $accounts := dict $name dict }}
{{- if (.Values.init).enabled }}
  {{- /* A hook runs before the release's objects exist, so it needs an account of its own. */}}
  {{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "-100" }}
  {{- $_ := set $accounts (print $name "-init") $hook }}
{{- end }}
{{- range $account, $annotations := $accounts }}
{{- /* Several relays can share one account. */}}
{{- if not (hasKey $.Rendered $account) }}
{{- $_ := set $.Rendered $account true }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "walpost.labels" $ | nindent 4 }}
  annotations: {{ merge $annotations ($.Values.serviceAccount.annotations | default dict) | toJson }}
{{- end }}
{{- end }}
{{- else if (.Values.serviceAccount).annotations }}
{{- fail "serviceAccount.annotations needs serviceAccount.create" }}
{{- end }}
{{- end }}
