package compose

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// readBuild reads a service whose build section has the given keys, on line 4.
func readBuild(t *testing.T, keys string) (*Stack, []finding) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "compose.yaml")
	text := "services:\n  web:\n    build:\n      " + keys +
		"\nsecrets: {token: {environment: A}, outer: {external: true}}\n"
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	stack, found, err := validate(anyStack, Options{Files: []string{name}, Env: map[string]string{"A": "a"}})
	if err != nil {
		t.Fatal(err)
	}
	return stack, found
}

func TestKeysOfBuildWithAnEffect(t *testing.T) {
	for keys, want := range map[string]string{
		"context: /src":                          `"Context":"/src"`,
		"context: https://example.com/a.git#v1":  `"Context":"","Recipe":{"Remote":"https://example.com/a.git#v1"}`,
		"dockerfile: a/b":                        `"DockerfilePath":"a/b"`,
		"dockerfile_inline: FROM $$B":            `"Dockerfile":"FROM $B"`,
		"args: [A, UNSET, B=, C=c=d]":            `"Args":{"A":"a","B":"","C":"c=d"}`,
		"args: {A: , UNSET: , B: 1.25, C: true}": `"Args":{"A":"a","B":"1.25","C":"true"}`,
		"labels: [a, b=$A]":                      `"Labels":{"a":"","b":"a"}`,
		"network: host":                          `"Network":"host"`,
		"shm_size: 1kb":                          `"ShmSize":1024`,
		"no_cache: 'true'":                       `"NoCache":true`,
		"platforms: [arm64]":                     `"Platforms":["linux/arm64"]`,
		"cache_from: ['type=registry,ref=a:1']":  `"CacheFrom":["a:1"]`,
		"secrets: [token]":                       `"Secrets":{"token":"token"}`,
		"ulimits: {nofile: {soft: 1, hard: 2}}":  `"Name":"nofile","Hard":2,"Soft":1`,
		"extra_hosts: ['a=[::1]', 'b:::2']":      `"Hosts":["a:::1","b:::2"]`,
		"extra_hosts: {a: [host-gateway]}":       `"Hosts":["a:host-gateway"]`,

		"{x-own: 1, privileged: false, ssh: [], target: }": `"Recipe":{}`,
		"{entitlements: [network.host], network: host}":    `"Network":"host"`,
	} {
		stack, found := readBuild(t, keys)
		got, _ := json.Marshal(stack.Builds()[0])
		if len(found) > 0 || !strings.Contains(string(got), want) {
			t.Errorf("%s: got %s and %v, want %s", keys, got, found, want)
		}
	}
}

func TestKeysOfBuildWithAFinding(t *testing.T) {
	for keys, want := range map[string]string{
		"additional_contexts: {a: ssh://b}":     "error: additional_contexts.a is",
		"ssh: [default]":                        "error: ssh is not supported",
		"privileged: true":                      "error: privileged is not supported",
		"entitlements: [security.insecure]":     "error: entitlements.0 is not supported",
		"context: 'git@example.com:a.git'":      "error: context cannot be fetched by SSH",
		"context: [a]":                          "error: context must be a string",
		"{dockerfile: a, dockerfile_inline: b}": "error: dockerfile_inline cannot be used together",
		"arg: [A]":                              "error: arg is unknown: the nearest key that Shoal reads is args",
		"args: A":                               "error: args must be a mapping or a list",
		"network: back":                         `error: network is "back"`,
		"shm_size: much":                        `error: shm_size is "much"`,
		"pull: often":                           "error: pull must be true or false",
		"platforms: [linux]":                    `error: platforms.0 is "linux"`,
		"extra_hosts: [a]":                      `error: extra_hosts.0 is "a"`,
		"ulimits: {files: 1}":                   "error: ulimits.files is invalid",
		"secrets: [none]":                       `error: secrets.0 refers to undefined secret "none"`,
		"secrets: [outer]":                      `error: secrets.0 is secret "outer"`,
		"args: ['A=${B:?}']":                    "error: variable B is required",
		"secrets: [{source: token, uid: '1'}]":  "warning: secrets.0.uid is ignored",
		"cache_from: ['type=gha']":              "warning: cache_from.0 is ignored",
		"cache_to: [a]":                         "warning: cache_to is ignored",
		"args: {PYTHON: 3.10}":                  "warning: args.PYTHON is passed as written",
		"tags: [a]":                             "warning: tags is ignored",
		"sbom: true":                            "warning: sbom is ignored",
	} {
		_, found := readBuild(t, keys)
		got := strings.ReplaceAll(fmt.Sprint(found), "services.web.build.", "")
		if len(found) != 1 || found[0].line != 4 || !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want on line 4: %s", keys, got, want)
		}
	}
}

func TestTheGuideHasEveryKeyOfBuild(t *testing.T) {
	guide := readText(t, filepath.Join(filepath.Dir(referencePage), "../guides/images.md"))
	keys := slices.Clone(readBuildKeys)
	for _, reasons := range []map[string]string{ignoredBuildKeys, refusedBuildKeys} {
		for key := range reasons {
			keys = append(keys, key)
		}
	}

	for _, key := range keys {
		if !strings.Contains(guide, "`"+key+"`") {
			t.Errorf("the guide to images does not mention %s", key)
		}
	}
}
