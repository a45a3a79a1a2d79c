package compose

import (
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"text/template"
)

// writeFiles writes Compose files and other files into one directory, and returns the paths of the former.
func writeFiles(t *testing.T, others map[string]string, texts ...string) (paths []string) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}

	for name, text := range others {
		write(name, text)
	}
	for i, text := range texts {
		paths = append(paths, write(strconv.Itoa(i)+".yaml", text))
	}

	return paths
}

// Each case also loads what PrintConfig prints for it.
func TestLoad(t *testing.T) {
	const (
		env   = `{{printf "%q" $c.Env}}`
		ports = `{{range $s.EndpointSpec.Ports}}{{.PublishedPort}}:{{.TargetPort}}/{{.Protocol}} {{end}}{{index $s.Labels "shoal.publish.address"}}`
		// The labels for addresses, without their common prefix.
		addresses = `{{range $k, $v := $s.Labels}}{{if gt $k "shoal."}}{{slice $k 21}}={{$v}} {{end}}{{end}}`
	)
	others := map[string]string{
		".env":    "TAG=1\nSHELL=file\n",
		"a.env":   "\ufeffQ=\"two words\"\rS=a b # tail\r\nE=x  \rT=$TAG",
		"raw.env": `R="a" #b`,
	}
	for _, c := range []struct{ name, first, second, show, want string }{
		{"scripts", `restart: always, command: ["\nset -e\n", "\n#c\n", "\ta\nb", 010]`, "",
			`{{printf "%q" $c.Args}}`, `["\nset -e\n" "\n#c\n" "\ta\nb" "010"]`},
		{"spelling", "environment: {A: 2023-10-16, B: 1.10, C: true, 4: &n 02}, deploy: {replicas: *n}", "",
			env, `["4=02" "A=2023-10-16" "B=1.10" "C=true"]`},
		{"env_file", "env_file: [a.env, {path: raw.env, format: raw}]", "", env,
			`["E=x" "Q=two words" "R=\"a\" #b" "S=a b" "T=1"]`},
		{"environment wins", "env_file: raw.env, environment: [R=own]", "", env, `["R=own"]`},
		{".env", "environment: [A=$TAG, B=$SHELL, TAG]", "", env, `["A=1" "B=process" "TAG=1"]`},
		{"merged ports", "ports: ['53:80', '53:80/udp', 7, 8, '90:1']", "ports: ['90:2']",
			ports, "0:7/tcp 0:8/tcp 53:80/tcp 53:80/udp 90:2/tcp "},
		{"addresses", "ports: ['80:80']", "ports: ['127.0.0.1:80:80', '[::1]:80:80']",
			ports, "80:80/tcp 127.0.0.1,::1"},
		{"host_ip", "ports: [{host_ip: 127.0.0.1, target: 80, published: '81', protocol: tcp}]",
			"", ports, "81:80/tcp 127.0.0.1"},
		{"every address", "ports: ['127.0.0.1:80:80']", "ports: ['0.0.0.0:80:80']", ports, "80:80/tcp "},
		{"one private port", "ports: ['80:80', '127.0.0.1:81:80', '81:80/udp']", "", addresses, ".81/tcp=127.0.0.1 "},
		{"a private range", "ports: ['80:80', '[::1]:81-83:81-83', '[::1]:85:85']", "",
			addresses, ".81-83/tcp=::1 .85/tcp=::1 "},
		{"an address each", "ports: ['10.0.0.1:80:80', '127.0.0.1:81:81']", "",
			addresses, "=10.0.0.1,127.0.0.1 .80/tcp=10.0.0.1 .81/tcp=127.0.0.1 "},
		{"one config twice", "configs: [c, {source: c, target: /b}]", "",
			`{{range $c.Configs}}{{.File.Name}} {{end}}{{printf "%s" (index .Configs 0).Data}}`, "/b c v1"},
		{"tmpfs", "tmpfs: '/c:mode=750', volumes: [{type: tmpfs, target: /a, tmpfs: {mode: 0700}}, {type: tmpfs, target: /b, tmpfs: {mode: 1770}}]", "",
			`{{range $c.Mounts}}{{printf "%o " .TmpfsOptions.Mode}}{{end}}`, "700 1770 750 "},
		{"extras", "build: ., group_add: [5], platform: linux/arm64/v8", "group_add: [audio]",
			"{{$c.Groups}} {{$s.TaskTemplate.Placement.Platforms}}", "[5 audio] [{arm64 linux}]"},
		{"host network", "network_mode: host, ports: [80]", "",
			ports + "{{range $s.TaskTemplate.Networks}}{{.Target}}{{end}} {{len .Networks}}", "host 0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			opts := Options{Env: map[string]string{"SHELL": "process"}, Files: writeFiles(t, others,
				"version: 3.9\nconfigs: {c: {content: v$TAG}}\nservices: {a: {image: x, "+c.first+"}}",
				"version: '2'\nservices: {a: {"+c.second+"}}")}
			var printed strings.Builder
			if err := PrintConfig(opts, &printed, io.Discard); err != nil {
				t.Fatal(err)
			}

			show := template.Must(template.New("").Parse("{{$s := index .Services 0}}{{$c := $s.TaskTemplate.ContainerSpec}}" + c.show))
			for _, opts := range []Options{opts, {Files: writeFiles(t, others, printed.String())}} {
				stack, err := Load("s", opts, io.Discard)
				if err != nil {
					t.Fatalf("%v\n%s", err, &printed)
				}

				var got strings.Builder
				if err := show.Execute(&got, stack); err != nil || got.String() != c.want {
					t.Errorf("from %d files: got %s, want %s; error %v", len(opts.Files), &got, c.want, err)
				}
			}
		})
	}
}

func TestLoadRefusesWhatCannotWork(t *testing.T) {
	for text, want := range map[string]string{
		"services:\n  a:\n    image: x\n    stop_signal: NOPE":                                      ":4: error: service a: invalid signal",
		"services: {a: {image: x}}\nnetworks: {default: {ipam: {config: [{subnet: 10.1.1.0/33}]}}}": ":2: error: network default: invalid subnet",
	} {
		var out strings.Builder
		_, err := Load("s", Options{Files: writeFiles(t, nil, text)}, &out)
		if err == nil || !strings.Contains(out.String()+err.Error(), want) {
			t.Errorf("got %s%v, want %q", &out, err, want)
		}
	}
}

func TestLoadLeavesDeployedServicesToTheManager(t *testing.T) {
	opts := Options{
		Files:      writeFiles(t, nil, "services: {a: {image: x, stop_signal: NOPE}}"),
		IsDeployed: func(service string) bool { return service == "old_a" },
	}
	for stack, accepted := range map[string]bool{"old": true, "new": false} {
		if _, err := Load(stack, opts, io.Discard); (err == nil) != accepted {
			t.Errorf("stack %s: %v", stack, err)
		}
	}
}
