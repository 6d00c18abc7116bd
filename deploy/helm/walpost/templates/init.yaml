{{- if (.Values.init).enabled -}}
{{- $args := prepend (.Values.init.args | default list) "init" -}}
{{- $hook := "pre-install,pre-upgrade" -}}
{{ include "walpost.job" (dict "root" . "values" .Values.init "args" $args "suffix" "init" "hook" $hook) }}
{{- end }}
