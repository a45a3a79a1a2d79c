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
			want: []string{":2: error: did not find"},
		},
		"a wrong indent": {
			text: "services:\n  a:\n    image: x\n   command: y\n  b: {image: x}\n",
			want: []string{":4: error: did not find expected key"},
		},
		"a tab": {
			text: "services:\n\ta: 1\n",
			want: []string{":2:1: error: a tab: YAML wants spaces"},
		},
		"a number that Docker respells": {
			text: "services:\n  a:\n    image: x\n    environment:\n      PIN: 0123\n      B: 1.5\n      C: '01'\n      D: True\n",
			want: []string{":5: warning: services.a.environment.PIN is passed as written, but the Docker CLI passes 83"},
		},
		"a list": {
			text: "- a\n",
			want: []string{":1: error: top-level object must be a mapping"},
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
				":4: warning: services.a.build is ignored",
				":5: warning: services.a.links is ignored",
				":6: warning: services.a.container_name is ignored",
			},
		},
		"refused keys": {
			text: "services:\n  a:\n    image: x\n    cpu_count: 2\n",
			want: []string{":4: error: services.a.cpu_count is refused: set limits under deploy.resources"},
		},
		"what services understand": {
			text: "services:\n  a:\n    image: x\n    depends_on: {b: {condition: service_healthy}}\n    devices: [/dev/a]\n" +
				"    privileged: true\n    restart: always\n    init: true\n  b: {image: x, profiles: [on]}\n",
			want: nil,
		},
		"build with an SSH agent": {
			text: "services:\n  a:\n    build: {ssh: [default]}\n",
			want: []string{":3: error: services.a.build.ssh is not supported"},
		},
		"order of nothing": {
			text: "services:\n  a:\n    image: x\n    depends_on:\n      - b\n",
			want: []string{`:5: error: service "a" depends on undefined service "b"`},
		},
		"order of an empty entry": {
			text: "services:\n  a:\n    image: x\n    depends_on:\n      -\n",
			want: []string{":4: error: services.a.depends_on has an empty entry: name a service, or remove it"},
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
				`:4: error: service a: undefined network "n"`,
				`:5: error: service a: undefined secret "s"`,
				`:6: error: service a: undefined config "c"`,
				`:7: error: service a: undefined volume "data"`,
			},
		},
		"a reference without a source": {
			text: "services:\n  a:\n    image: x\n    secrets: [{sorce: s}]\n",
			want: []string{":4: error: service a: an entry of secrets has no name", ":4: warning: services.a.secrets.0.sorce"},
		},
		"a secret without a file": {
			text: "services:\n  a: {image: x}\nsecrets:\n  s: {}\n",
			want: []string{":4: error: secret s: `file` must name the file with its content"},
		},
		"an unset secret": {
			text: "services:\n  a: {image: x}\nsecrets:\n  s:\n    environment: NOT_SET\n",
			want: []string{`:5: error: environment variable "NOT_SET" required by secret "s" is not set`},
		},
		"a tab after a value": {
			text: "services:\n  a:\n    image: x\n\tuser: b\n",
			want: []string{":4:1: error: a tab"},
		},
		"no-break spaces that parse": {
			text: "services:\n\u00a0\u00a0a: {image: x}\n",
			want: []string{":2:1: error: a no-break space"},
		},
		"a no-break space": {
			text: "services:\n  a:\n    image: x\n  \u00a0 user: b\n    tty: true\n",
			want: []string{":4:3: error: a no-break space"},
		},
		"a no-break space after a key": {
			text: "version:\u00a03\nservices: {}\n",
			want: []string{":1:9: error: a no-break space"},
		},
		"a fence": {
			text: "```yaml\nservices:\n  a:\n    image: x\n```\n",
			want: []string{":1:1: error: a Markdown code fence"},
		},
		"an empty file": {
			text: "# nothing\n",
			want: []string{":1: error: the file is empty"},
		},
		"a repeated key": {
			text: "services:\n  a:\n    image: x\n    image: y\n",
			want: []string{":4: error: mapping key \"image\" already"},
		},
		"an unknown section": {
			text: "services:\n  a:\n    image: x\nnetwrks: {a: {}}\n",
			want: []string{":4: error: (root): additional"},
		},
		"what a manager refuses": {
			text: "services:\n  a:\n    image: x\n" +
				"    deploy:\n      mode: globl\n      placement:\n        constraints:\n          - node.role=manager\n          - node.id==a\n",
			want: []string{":5: error: service a: unknown mode", ":8: error: service a: "},
		},
		"other objects": {
			text: "services:\n  a:\n    image: x\nsecrets:\n  s:\n    file: nope\nnetworks:\n  default:\n    driver: weave\n",
			want: []string{":6: error: secret s: open ", ":9: error: network default: "},
		},
		"bad values": {
			text: "services:\n  a:\n    image: x\n    command: a 'b\n    devices: /dev/a\n    env_file: nope\n    platform: a b\n",
			want: []string{":4: error: ", ":5: error: services.a.devices must be a list", ":6: error: ", ":7: error: "},
		},
		"a port published twice": {
			text: "services:\n  a:\n    image: x\n    ports: ['80:80']\n  b:\n    image: x\n    ports: ['80:81']\n",
			want: []string{":7: error: service b: port '80' is already in use"},
		},
		"unset variables": {
			text: "services:\n  a:\n    image: x\n    command:\n      - $$A ${B:-b} ${C-}\n      - ${TAG}\n",
			want: []string{":6: warning: variable TAG is not set"},
		},
		"a decimal mode": {
			text: "services:\n  a:\n    image: x\n" +
				"    secrets:\n      - {source: s, mode: 400}\n      - {source: s, target: b, mode: 0620}\nsecrets: {s: {external: true}}\n",
			want: []string{":5: warning: services.a.secrets: mode 400 is decimal, so the file gets 0620 (-rw--w----): write 0400"},
		},
		"an address for a port without a number": {
			text: "services:\n  a:\n    image: x\n    ports: ['127.0.0.1::80', '81:81']\n",
			want: []string{":4: error: services.a.ports: a port without a published number would be published on"},
		},
		"labels of volumes": {
			text: "services:\n  a: {image: x, volumes: ['one:/a', 'two:/b']}\nvolumes:\n  one:\n    labels:\n" +
				"      shoal.backups: loc\n      shoal.copies: one\n  two:\n    labels:\n      - a=b\n      - shoal.keep=30\n" +
				"  unused:\n    labels: {shoal.copies: 1}\n",
			want: []string{
				`:6: warning: label "shoal.backups" has no effect`,
				":7: error: volume one: ",
				":11: error: volume two: ",
				":13: warning: volumes.unused.labels is ignored",
			},
		},
		"options of a short mount": {
			text: "services:\n  a:\n    image: x\n    volumes:\n" +
				"      - /a:/a:ro,rslave\n      - /b:/b:fast\n      - /c\n",
			want: []string{":6: warning: services.a.volumes.1: fast is ignored"},
		},
		"a variable": {
			text: "services:\n  a:\n    image: ${IMAGE:?is wanted}\n",
			want: []string{":3: error: "},
		},
	} {
		file := filepath.Join(t.TempDir(), "f.yaml")
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}

		_, found, err := validate("s", Options{Files: []string{file}, Profiles: []string{"on"}})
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

	_, found, err := validate("s", Options{
		Files:    []string{filepath.Join(dir, "1.yaml"), filepath.Join(dir, "2.yaml")},
		Profiles: []string{"on"},
	})
	if err != nil || len(found) != 1 || filepath.Base(found[0].file) != "2.yaml" || found[0].line != 4 {
		t.Errorf("%v, %v", found, err)
	}

	if _, _, err := validate("s", Options{Files: []string{filepath.Join(dir, "3.yaml")}, Profiles: []string{"on"}}); err == nil {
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

		if _, _, err := validate("s", Options{Files: []string{file}, Profiles: []string{"on"}}); err != nil {
			t.Error(err)
		}
	})
}
