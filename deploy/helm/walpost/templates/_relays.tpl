{{/*
Renders the template .name once for each relay. It gets a context like .root, whose Values are those of the relay, and
whose Relay is its name. Without `relays`, there is one relay, which has no name.
*/}}
{{- define "walpost.forEachRelay" -}}
{{- $root := .root -}}
{{- $context := dict "Release" $root.Release "Chart" $root.Chart "Capabilities" $root.Capabilities "Rendered" dict -}}
{{- $separator := hasKey . "separator" | ternary .separator "\n---\n" -}}
{{- range $relay, $own := $root.Values.relays }}
  {{- $own = $own | default dict -}}
  {{- range $key := list "relays" "prometheusRule" "enabled" "global" }}
    {{- if hasKey $own $key }}{{ fail (printf "relays.%s cannot have %s; set it for the whole release" $relay $key) }}{{ end -}}
  {{- end -}}
  {{- $values := mergeOverwrite (omit $root.Values "relays" | deepCopy) (deepCopy $own) -}}
  {{- $_ := set $values "fullnameOverride" ($own.fullnameOverride | default (printf "%s-%s" (include "walpost.name" $root) $relay)) -}}
  {{- /* A Job's name has five more characters, and only 63 in all. */ -}}
  {{- if gt (len $values.fullnameOverride) 57 -}}
    {{- fail (printf "the name %s is longer than 57 characters; set a shorter fullnameOverride" $values.fullnameOverride) -}}
  {{- end -}}
  {{- $defaults := dict "name" $relay -}}
  {{- if not (include "walpost.isPolling" (dict "Values" $values)) -}}
    {{- $_ := set $defaults "source" (dict "slot" (print "walpost_" (replace "-" "_" $relay))) -}}
  {{- end -}}
  {{- $_ := set $values "config" (mergeOverwrite $defaults $values.config) -}}
  {{- $_ := set $context "Values" $values -}}
  {{- $_ := set $context "Relay" $relay -}}
  {{- with include $.name $context | trim }}{{ print $separator . }}{{ end -}}
{{- else -}}
  {{- include .name (set $context "Values" $root.Values) | trim -}}
{{- end -}}
{{- end -}}
