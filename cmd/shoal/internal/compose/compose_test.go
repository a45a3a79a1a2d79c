package compose

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestValidate(t *testing.T) {
	for name, c := range map[string]struct {
		text string
		want []string
	}{
		"nothing": {
			text: "services:\n  a: {image: x}\n",
			want: nil,
		},
		"no YAML": {
			text: "services:\n  a: {image: x\n  b: 1\n",
			want: []string{":2: error: line 2: did not find"},
		},
		"a wrong indent": {
			text: "services:\n  a:\n    image: x\n   command: y\n  b: {image: x}\n",
			want: []string{":4: error: line 4: did not find expected key"},
		},
		"a tab": {
			text: "services:\n\ta: 1\n",
			want: []string{":2: error: line 2: found character that cannot start any token"},
		},
		"a list": {
			text: "- a\n",
			want: []string{": error: top-level object must be a mapping"},
		},
		"an unknown key": {
			text: "services:\n  a:\n    image: x\n    colour: red\n",
			want: []string{":4: error: services.a: additional property 'colour' is not allowed"},
		},
		"a deep unknown key": {
			text: "services:\n  a:\n    image: x\n    deploy:\n      mode: global\n      colour: red\n",
			want: []string{":6: error: services.a.deploy: additional property 'colour' is not allowed"},
		},
		"a wrong type": {
			text: "services:\n  a:\n    image: x\n    deploy:\n      replicas: many\n",
			want: []string{":5: error: services.a.deploy.replicas: must be an integer"},
		},
		"a wrong port": {
			text: "services:\n  a:\n    image: x\n    ports:\n      - 80\n      - nothing\n",
			want: []string{":6: error: "},
		},
		"no image": {
			text: "services:\n  a:\n    command: x\n",
			want: []string{":2: error: invalid image reference for service a: no image specified"},
		},
		"a bad image": {
			text: "services:\n  a:\n    image: 'X:'\n",
			want: []string{":3: error: invalid image reference for service a: "},
		},
		"ignored keys": {
			text: "services:\n  a:\n    image: x\n    build: .\n    links: [b]\n    container_name: n\n",
			want: []string{
				":4: error: services.a.build: a swarm does not build images: build it, push it",
				":5: warning: services.a.links is ignored",
				":6: warning: services.a.container_name is ignored",
			},
		},
		"refused keys": {
			text: "services:\n  a:\n    image: x\n    cpuset: \"0\"\n",
			want: []string{":4: error: services.a.cpuset is refused: Set resource limits using deploy.resources"},
		},
		"what services understand": {
			text: "services:\n  a:\n    image: x\n    depends_on: {b: {condition: service_healthy}}\n    devices: [/dev/a]\n" +
				"    privileged: true\n    restart: always\n    init: true\n  b: {image: x, profiles: [on]}\n",
			want: nil,
		},
		"build without an image": {
			text: "services:\n  a:\n    build: {context: .}\n",
			want: []string{":3: error: services.a.build: "},
		},
		"order of nothing": {
			text: "services:\n  a:\n    image: x\n    depends_on:\n      - b\n",
			want: []string{`:5: error: service "a" depends on undefined service "b"`},
		},
		"order of what is off": {
			text: "services:\n  a: {image: x, depends_on: [b]}\n  b: {image: x, profiles: [off]}\n",
			want: []string{`:2: error: service "a" depends on service "b", whose profiles are not active: use --profile off`},
		},
		"a cycle": {
			text: "services:\n  a: {image: x, depends_on: [b]}\n  b: {image: x, depends_on: [c]}\n  c: {image: x, depends_on: [a]}\n",
			want: []string{":2: error: dependency cycle: a -> b -> c -> a"},
		},
		"a bad condition": {
			text: "services:\n  a:\n    image: x\n    depends_on:\n      b:\n        condition: ready\n  b: {image: x}\n",
			want: []string{`:6: error: services.a.depends_on.b.condition "ready" is not one of service_started`},
		},
		"a bad restart": {
			text: "services:\n  a:\n    image: x\n    restart: on-failure:many\n  b:\n    image: x\n    restart: often\n",
			want: []string{
				`:4: error: services.a.restart: invalid restart policy "on-failure:many"`,
				`:7: error: services.b.restart: invalid restart policy "often"`,
			},
		},
		"options of tmpfs": {
			text: "services:\n  a:\n    image: x\n    shm_size: 1g\n    tmpfs:\n      - /a:size=1m,noexec\n      - /b:size=1m,uid=5,exec\n",
			want: []string{":7: warning: services.a.tmpfs: uid=5,exec is ignored"},
		},
		"a bad size": {
			text: "services:\n  a:\n    image: x\n    shm_size: large\n",
			want: []string{":4: error: services.a.shm_size: invalid size: 'large'"},
		},
		"a merged key": {
			text: "x-a: &a\n  image: x\n  links: [b]\nservices:\n  a:\n    <<: *a\n",
			want: []string{":3: warning: services.a.links is ignored"},
		},
		"unknown reference": {
			text: "services:\n  a:\n    image: x\n    networks: [n]\n    secrets: [s]\n    configs: [c]\n    volumes: ['data:/v']\n",
			want: []string{
				`:4: error: undefined network "n"`,
				`:5: error: undefined secret "s"`,
				`:6: error: undefined config "c"`,
				`:7: error: undefined volume "data"`,
			},
		},
		"an unset secret": {
			text: "services:\n  a: {image: x}\nsecrets:\n  s:\n    environment: NOT_SET\n",
			want: []string{`:5: error: environment variable "NOT_SET" required by secret "s" is not set`},
		},
		"a variable": {
			text: "services:\n  a:\n    image: ${IMAGE:?is wanted}\n",
			want: []string{": error: "},
		},
	} {
		file := filepath.Join(t.TempDir(), "f.yaml")
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}

		found, err := validate([]string{file}, nil, []string{"on"}, nil)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}

		var got []string
		for _, f := range found {
			got = append(got, strings.TrimPrefix(f.String(), file))
		}

		ok := len(got) == len(c.want)
		for i := range got {
			ok = ok && strings.HasPrefix(got[i], c.want[i])
		}

		if !ok {
			t.Errorf("%s:\n%s\nwant\n%s", name, strings.Join(got, "\n"), strings.Join(c.want, "\n"))
		}
	}
}

// An error is attributed to the file that contains the offending key.
func TestValidateMerged(t *testing.T) {
	dir := t.TempDir()
	var files []string
	for name, text := range map[string]string{"1.yaml": "services:\n  a: {image: x}\n", "2.yaml": "services:\n  a:\n    networks:\n      - n\n"} {
		files = append(files, filepath.Join(dir, name))
		if err := os.WriteFile(files[len(files)-1], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	found, err := validate([]string{filepath.Join(dir, "1.yaml"), filepath.Join(dir, "2.yaml")}, nil, []string{"on"}, nil)
	if err != nil || len(found) != 1 || filepath.Base(found[0].file) != "2.yaml" || found[0].line != 3 {
		t.Errorf("%v, %v", found, err)
	}

	if _, err := validate([]string{filepath.Join(dir, "3.yaml")}, nil, []string{"on"}, nil); err == nil {
		t.Error("no error for a missing file")
	}
}

func FuzzValidate(f *testing.F) {
	f.Add("services:\n  a: {image: x, depends_on: [b]}\n  b: {<<: &x {image: y}, depends_on: {a: {condition: c}}}\n")
	f.Add("a: &a [*a]\nservices: *a\n")
	f.Fuzz(func(t *testing.T, text string) {
		file := filepath.Join(t.TempDir(), "f.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		if _, err := validate([]string{file}, nil, []string{"on"}, nil); err != nil {
			t.Error(err)
		}
	})
}
