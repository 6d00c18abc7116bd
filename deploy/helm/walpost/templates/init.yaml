{{ include "walpost.forEachRelay" (dict "root" . "name" "walpost.initJob") }}

{{- define "walpost.initJob" }}
{{- if (.Values.init).enabled -}}
{{- $args := prepend (.Values.init.args | default list) "init" -}}
{{- $hook := "pre-install,pre-upgrade" -}}
{{- $account := include "walpost.serviceAccount" . -}}
{{- if .Values.init.serviceAccountName -}}
  {{- $account = .Values.init.serviceAccountName -}}
{{- else if (.Values.serviceAccount).create -}}
  {{- $account = print $account "-init" -}}
{{- else if and $account (lookup "v1" "ServiceAccount" .Release.Namespace "default") -}}
  {{- /* A parent chart creates its account only after this hook. */ -}}
  {{- if not (lookup "v1" "ServiceAccount" .Release.Namespace $account) }}{{ $account = "default" }}{{ end -}}
{{- end -}}
{{ include "walpost.job" (dict "root" . "values" .Values.init "args" $args "suffix" "init" "hook" $hook "account" $account) }}
{{- end }}
{{- end }}
