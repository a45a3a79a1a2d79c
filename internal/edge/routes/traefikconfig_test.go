package routes

import (
	"reflect"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

const yamlFile = `# middlewares
http:
  middlewares:
    Secure:
      chain:
        middlewares: [sso, own@swarm]
    sso:
      forwardAuth:
        address: http://sso:9091
        addAuthCookiesToResponse: [session]
    zip:
      compress: {encodings: [br]}
    safe:
      headers:
        stsSeconds: 31536000
        customResponseHeaders: {X-A.b: "", Server: null}
    geo:
      plugin: {geoblock: {countries: [CH]}}
    via-geo:
      chain: {middlewares: [geo]}
tls:
  options:
    default: {minVersion: VersionTLS12}
`

const tomlFile = `# middlewares
[http.middlewares]
  Secure.chain.middlewares = ["sso", "own@swarm"]
  zip.compress.encodings = ["br"]
  geo.plugin.geoblock.countries = ["CH"]
  via-geo.chain.middlewares = ["geo"]
  [http.middlewares.sso.forwardAuth]
    address = "http://sso:9091"
    addAuthCookiesToResponse = ["session"]
  [http.middlewares.safe.headers]
    stsSeconds = 31536000
    customResponseHeaders = {"X-A.b" = "", Server = ""}
[tls.options.default]
  minVersion = "VersionTLS12"
`

func TestYAMLAndTOMLAreReadAlike(t *testing.T) {
	a, errA := parseFile([]byte(yamlFile))
	b, errB := parseFile([]byte(tomlFile))
	if errA != nil || errB != nil || !reflect.DeepEqual(a, b) {
		t.Fatalf("%+v, %v\n%+v, %v", a, errA, b, errB)
	}

	headers := a.Middlewares["safe@file"].Headers
	if a.Middlewares["zip@file"] == nil || headers.STSSeconds != 31536000 || len(headers.CustomResponseHeaders) != 2 {
		t.Errorf("%+v with %+v", a, headers)
	}
	if got := strings.Join(a.Ignored, " "); got != "http.middlewares.zip.compress.encodings tls.options" {
		t.Errorf("ignored: %s", got)
	}
}

func TestRoutesUseTheConfigsMiddlewares(t *testing.T) {
	config := &cluster.Config{}
	config.ID, config.Spec.Name, config.Spec.Data = "c", "dynamic", []byte(yamlFile)
	config.Spec.Labels = map[string]string{cluster.LabelStack: "s"}
	edge := &cluster.Edge{ID: cluster.SingletonID, Spec: cluster.EdgeSpec{TraefikConfig: "dynamic"}}

	for name, want := range map[string]string{
		"secure@file":  "[a]:80 auth=s_sso /own;",
		"via-geo@file": `blocked; middleware "geo@file" of config dynamic: the edge does not support "plugin"`,
		"gone@file":    "blocked; config dynamic does not define",
		"secure":       `blocked; middleware "secure" is not defined`,
	} {
		services := []string{"a .routers.r.rule=Path(`/`) .routers.r.middlewares=" + name,
			"s_sso .middlewares.own.addprefix.prefix=/own"}
		if got := describe(tableFor(t, services, config.Clone(), edge.Clone())[0]); !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

func TestAProtectionInTheFileIsNeverDropped(t *testing.T) {
	const middlewares = "http:\n  middlewares:\n    m: "
	const valid = middlewares + "{compress: {}}\n"
	for text, want := range map[string]string{
		"":                       "defines nothing",
		"entryPoints: {web: {}}": `unexpected key "entryPoints"`,
		"[http":                  "toml",
		valid + "---\n" + valid:  "one document",
		valid + "tls: {options: {default: {clientAuth: {}}}}":      "client certificates",
		valid + "tcp: {routers: {db: {}}}":                         "only HTTP",
		valid + "  routers: {admin: {service: app@swarm}}":         "move this one",
		valid + "    M: {basicAuth: {}}":                           "only by case",
		middlewares + `{basicAuth: {users: ['{{env "U"}}']}}`:      "template",
		middlewares + "{basicAuth: {usersFile: /users}}":           `"usersFile"`,
		middlewares + "{ipAllowList: {sourceRange: []}}":           "needs a sourcerange",
		middlewares + "{ipAllowList: {sourceRange: [[a]]}}":        "neither text",
		middlewares + "{compress: {}, digestAuth: {}}":             `"digestAuth"`,
		middlewares + "{headers: {allowedHosts: [a.test]}}":        `"allowedHosts"`,
		middlewares + "{forwardAuth: {address: 'http://a', 1: 2}}": "neither text",
		middlewares: "incomplete",
	} {
		file, err := parseFile([]byte(text))
		if err == nil {
			err = file.Refused["m@file"]
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func FuzzParseFile(f *testing.F) {
	f.Add(yamlFile)
	f.Add(tomlFile)
	f.Fuzz(func(t *testing.T, text string) {
		file, err := parseFile([]byte(text))
		if err != nil {
			return
		}

		for name, m := range file.Middlewares {
			if reflect.ValueOf(*m).IsZero() || file.Refused[name] != nil {
				t.Errorf("accepted %s: %+v", name, m)
			}
		}
	})
}
