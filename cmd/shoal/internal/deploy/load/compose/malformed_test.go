package compose

import (
	"maps"
	"testing"
)

// The adapter reads these keys before a schema has seen them, and a fuzzer of bytes seldom changes a value's type.
func TestValuesOfAnyTypeCauseNoPanic(t *testing.T) {
	const other = `{services: {b: {build: {context: a}, env_file: [{path: ../e}],
		volumes: [{type: bind, source: a, target: /a}, "./b:/b"]}}, secrets: {s: {file: a}}}`
	first, second := parseMapping(t, `{
		include: [{path: [d/other], env_file: [e], project_directory: d}],
		services: {
			a: {extends: {file: d/other, service: b}, links: ["c:x"], container_name: n, security_opt: [seccomp=e],
				gpus: [{count: 1, driver: amd}, {device_ids: [a]}], networks: {n: {aliases: [x], interface_name: a}},
				depends_on: {c: {condition: service_completed_successfully}}},
			c: {labels: {a: b}, networks: [n], extra_hosts: {a: [b]},
				pre_start: [{command: [a], environment: [A=b], privileged: true, user: u}],
				mem_limit: 8m, memswap_limit: 9m, label_file: e, dns_opt: [a], devices: [{source: /a}],
				deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}}},
		networks: {n: {driver: bridge, driver_opts: {a: b},
			ipam: {config: [{gateway: 10.1.0.1, aux_addresses: {a: b}}]}}}
	}`), parseMapping(t, other)

	read := func() {
		files := []File{
			{Name: "first", Text: string(toJSON(t, first))},
			{Name: "d/other", Text: string(toJSON(t, second))},
			{Name: "e", Text: "A=1"},
		}
		defer func() {
			if r := recover(); r != nil {
				t.Fatalf("%v for %v", r, files)
			}
		}()

		opts := (&Bundle{files[:1], files[1:]}).Options()
		opts.IsComposeMode = true
		if _, err := readFiles(opts); err != nil {
			t.Fatal(err)
		}
	}

	var vary func(v any, set func(any))
	vary = func(v any, set func(any)) {
		for _, wrong := range []any{nil, 1, "x", []any{nil, []any{}, map[string]any{}}, map[string]any{"a": nil}} {
			set(wrong)
			read()
		}
		set(v)

		for key, e := range maps.Clone(mappingOf(v)) {
			vary(e, func(e any) { mappingOf(v)[key] = e })
		}
		list, _ := v.([]any)
		for i, e := range list {
			vary(e, func(e any) { list[i] = e })
		}
	}
	vary([]any{first, second}, func(any) {})
}
