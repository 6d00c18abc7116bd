{{- if (.Values.init).enabled -}}
{{- $args := prepend (.Values.init.args | default list) "init" -}}
{{ include "walpost.job" (dict "root" . "args" $args "suffix" "init" "hook" "pre-install,pre-upgrade") }}
{{- end }}
