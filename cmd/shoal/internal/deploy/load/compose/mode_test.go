package compose

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// loadServices validates a file with the services, a line each, and returns the stack and its findings.
func loadServices(t *testing.T, mode Mode, services string) (*Stack, string) {
	t.Helper()
	text := "services:\n  " + strings.ReplaceAll(services, "\n", "\n  ") + "\nnetworks: {n: , m: }\n"
	files := writeProject(t, "-- 1.yaml --\n"+text+"-- p.json --\n{ \"defaultAction\": \"SCMP_ACT_ALLOW\" }\n")
	stack, found, err := validate("s", Options{Files: files, Env: variables, IsComposeMode: mode == ModeCompose})
	if err != nil {
		t.Fatal(err)
	}

	var lines []string
	for _, f := range found {
		lines = append(lines, strings.TrimPrefix(f.String(), "1.yaml:"))
	}
	return stack, strings.Join(lines, "\n")
}

// unspellRestart is unspell without the restart policy that the mode compose gives by default.
func unspellRestart(t *testing.T, stack *Stack) any {
	t.Helper()
	for i, s := range stack.Services {
		if p := s.TaskTemplate.RestartPolicy; p != nil && p.Condition == "on-failure" {
			stack.Services[i].TaskTemplate.RestartPolicy = nil
		}
	}
	return unspell(t, stack)
}

// In the mode compose the keys mean what is spelled out; in the mode swarm nothing, with a warning.
func TestModes(t *testing.T) {
	const waits = "b: {image: x, depends_on: {a: {condition: service_completed_successfully}}}"
	for _, c := range []struct{ keys, compose, swarm string }{
		{"a: {image: x, container_name: c}", "a: {image: x, networks: {default: {aliases: [c]}}}", "a: {image: x}"},
		{
			"a: {image: x, container_name: c, networks: {n: {aliases: [d]}, m: {aliases: [c]}}}",
			"a: {image: x, networks: {n: {aliases: [d, c]}, m: {aliases: [c]}}}",
			"a: {image: x, networks: {n: {aliases: [d]}, m: {aliases: [c]}}}",
		},
		{"a: {image: x, container_name: c, network_mode: host}", "a: {image: x, network_mode: host}", ""},
		{
			"a: {image: x, networks: [n], links: ['b:db', 'b:b']}\nb: {image: x, networks: [n, m]}",
			"a: {image: x, networks: [n], depends_on: [b]}\nb: {image: x, networks: {n: {aliases: [db]}, m: }}",
			"a: {image: x, networks: [n]}\nb: {image: x, networks: [n, m]}",
		},
		{
			"a: {image: x, links: [b], depends_on: {b: {condition: service_healthy}}}\nb: {image: x}",
			"a: {image: x, depends_on: {b: {condition: service_healthy}}}\nb: {image: x}", "",
		},
		{
			"a: {image: x, pull_policy: daily}",
			"a: {image: x, deploy: {labels: [shoal.image.check=24h]}}", "a: {image: x}",
		},
		{
			"a: {image: x, pull_policy: every_1d12h, deploy: {labels: {a: b}}}",
			"a: {image: x, deploy: {labels: {a: b, shoal.image.check: 1d12h}}}",
			"a: {image: x, deploy: {labels: {a: b}}}",
		},
		{"a: {image: x}\n" + waits, "a: {image: x, restart: 'no'}\n" + waits, "a: {image: x}\n" + waits},
	} {
		if c.swarm == "" {
			c.swarm = c.compose
		}

		for mode, spelled := range map[Mode]string{ModeCompose: c.compose, ModeSwarm: c.swarm} {
			want, _ := loadServices(t, ModeSwarm, spelled)
			got, found := loadServices(t, mode, c.keys)
			objects := unspellRestart(t, want)
			d := cmp.Diff(objects, unspellRestart(t, got)) + cmp.Diff(objects, unspellRestart(t, got.ReadAsDocker()))
			if d != "" {
				t.Errorf("%s in the mode %s:\n%s", c.keys, mode, d)
			}
			if isSwarm := mode == ModeSwarm; strings.HasSuffix(found, switchMode) != isSwarm ||
				!isSwarm && found != "" {
				t.Errorf("%s in the mode %s has the findings %q", c.keys, mode, found)
			}

			var printed strings.Builder
			opts := Options{Files: []string{"1.yaml"}, IsComposeMode: mode == ModeCompose}
			if err := PrintConfig(opts, &printed, io.Discard); err != nil {
				t.Fatal(err)
			}

			opts.Files = writeFiles(t, nil, printed.String())
			again, err := Load("s", opts, io.Discard)
			if err != nil || !cmp.Equal(unspellRestart(t, again), unspellRestart(t, got)) {
				t.Errorf("%s in the mode %s is printed as another stack, %v:\n%s", c.keys, mode, err, &printed)
			}
		}
	}
}

func TestNoWarningWhereTheModesAgree(t *testing.T) {
	const waits = "\nb: {image: x, depends_on: {a: {condition: service_completed_successfully}}}"
	for _, keys := range []string{
		"a: {image: x, container_name: a}",
		"a: {image: x, restart: on-failure}" + waits,
		"a: {image: x, deploy: {mode: replicated-job}}" + waits,
	} {
		one, found := loadServices(t, ModeSwarm, keys)
		other, _ := loadServices(t, ModeCompose, keys)
		if found != "" || !cmp.Equal(unspellRestart(t, one), unspellRestart(t, other)) {
			t.Errorf("%s: the modes differ; findings: %s", keys, found)
		}
	}
}

func TestKeysBecomeSettingsOfTheContainer(t *testing.T) {
	reserve := func(devices string) string { return "deploy: {resources: {reservations: {devices: " + devices + "}}}" }
	for keys, want := range map[string]string{
		"security_opt: ['no-new-privileges:true']":                      `"NoNewPrivileges":true`,
		"security_opt: [no-new-privileges, no-new-privileges=false]":    `"NoNewPrivileges":false`,
		"security_opt: ['seccomp:unconfined', apparmor=unconfined]":     `"unconfined"},"AppArmor":{"Mode":"disabled"}`,
		"security_opt: [label=disable]":                                 `"Disable":true`,
		"security_opt: [seccomp=./p.json]":                              `custom {"defaultAction":"SCMP_ACT_ALLOW"}`,
		"gpus: all":                                                     "shoal.gpus:all]",
		"gpus: [{count: $TWO}], labels: [a=b]":                          "shoal.gpus:2]",
		"gpus: [{driver: amd}]":                                         "shoal.gpus:device=amd.com/gpu=all]",
		"devices: [nvidia.com/gpu=1]":                                   "shoal.gpus:device=nvidia.com/gpu=1]",
		reserve("[{driver: nvidia, capabilities: [compute, utility]}]"): "shoal.gpus:all]",
		reserve("[{capabilities: [gpu], device_ids: [3, GPU-a]}]"):      "shoal.gpus:device=3,GPU-a]",
		reserve("[{capabilities: [gpu], count: 0}]"):                    "namespace:s]",

		`pre_start: [{command: "./migrate 'a b' $SET"}, {image: y, per_replica: false}]`://
		`shoal.pre-start:[{"command":["./migrate","a b","set"]},{"image":"y"}]`,
		"post_start: [{command: [sleep, 1], user: 0, privileged: 'true', environment: [B=1, SET, UNSET]}]"://
		`shoal.post-start:[{"command":["sleep","1"],"user":"0","environment":["B=1","SET=set"],"privileged":true}]`,
		"pre_stop: [{command: x, working_dir: /w, environment: {A: true}}]"://
		`shoal.pre-stop:[{"command":["x"],"working_dir":"/w","environment":["A=true"]}]`,
	} {
		stack, found := loadServices(t, ModeCompose, "a: {image: x, "+keys+"}")
		c := stack.Services[0].TaskTemplate.ContainerSpec
		got := fmt.Sprintf("%v %s", c.Labels, toJSON(t, c.Privileges))
		if s := c.Privileges.Seccomp; s != nil {
			got += fmt.Sprintf(" %s %s", s.Mode, s.Profile)
		}
		if found != "" || !strings.Contains(got, want) {
			t.Errorf("%s: got %s and %q, want %s", keys, got, found, want)
		}
	}
}

func TestTheDefaultBridgeAndTheHostsMemory(t *testing.T) {
	stack, _ := loadServices(t, ModeCompose, "a: {image: x, network_mode: default, ipc: host, shm_size: 1m}")
	task := stack.Services[0].TaskTemplate
	if got := string(toJSON(t, task.Networks)); got != `[{"Target":"bridge"}]` || len(task.ContainerSpec.Mounts) > 0 {
		t.Errorf("got %s and the mounts %v, want only the bridge", got, task.ContainerSpec.Mounts)
	}
}

func TestLinksResolveOnTheDefaultBridge(t *testing.T) {
	const onBridge = "{image: x, network_mode: bridge"
	stack, found := loadServices(t, ModeCompose, "a: "+onBridge+", links: ['b:db']}\nb: "+onBridge+"}")
	got := string(toJSON(t, stack.Services[1].TaskTemplate.Networks))
	if want := `[{"Target":"bridge"},{"Target":"s_default","Aliases":["db","b"]}]`; got != want || found != "" {
		t.Errorf("got %s and the findings %q, want %s", got, found, want)
	}
}

func TestFindingsOfTheReadingCompose(t *testing.T) {
	const others = "\nb: {image: x}\nc: {image: x, container_name: www}\nd: {image: x, networks: [n]}"
	for keys, want := range map[string]string{
		"links:\n  - b\n  - e":             `6: error: service "a" depends on undefined service "e"`,
		"links: [a]":                       "error: dependency cycle: a -> a",
		"links: ['b:c']":                   "4: error: services.a.links: c is already a name of service c",
		"links: ['b:www']":                 "4: error: services.a.links: www is already a name of service c",
		"links: ['b:x', 'c:x']":            "4: error: services.a.links: x is already a name of service b",
		"links: ['d:x']":                   "4: warning: services.a.links: x will not resolve: put a and d on",
		"security_opt: [apparmor=own]":     "4: error: services.a.security_opt: apparmor=own: a service has",
		"security_opt: [seccomp=1.yaml]":   "4: error: services.a.security_opt: seccomp=1.yaml: the file is not JSON",
		"security_opt: [seccomp=none]":     "no such file",
		"security_opt: [no-privileges]":    "4: error: services.a.security_opt: no-privileges: the options are",
		"security_opt: ['label:type:t']":   "4: warning: services.a.security_opt: label:type:t is ignored",
		"cpu_shares: many":                 `4: error: services.a.cpu_shares: invalid shoal.cpu-shares "many"`,
		"cpu_shares: -1":                   "4: error: services.a.cpu_shares: invalid CPU shares (-1)",
		"cpu_quota: 999":                   "4: error: services.a.cpu_quota: CPU cfs quota can not be less",
		"cpu_period: 999":                  "4: error: services.a.cpu_period: CPU cfs period can not be less",
		"cpuset: 0-":                       "4: error: services.a.cpuset: Invalid value 0- for cpuset cpus",
		"cpus: 1\ncpu_quota: 5000":         "error: service a: Conflicting options: Nano CPUs and CPU Quota",
		"device_cgroup_rules: [c]":         "error: service a: invalid device cgroup rule format: 'c'",
		"ipc: shareable":                   "4: warning: services.a.ipc is ignored",
		"labels: [shoal.pid=container:b]":  "4: error: service a: invalid PID mode: container:b",
		"memswap_limit: 1g":                `4: error: services.a.memswap_limit: "1g" needs a memory limit`,
		"mem_limit: 2g\nmemswap_limit: 1g": `5: error: services.a.memswap_limit: "1g" needs a memory limit`,
		"mem_swappiness: 101":              "4: error: services.a.mem_swappiness: ",
		"label_file: none":                 "4: error: services.a.label_file: open",
		"devices: [{target: /dev/a}]":      "4: error: services.a.devices: ",
		"pull_policy: never":               "4: warning: services.a.pull_policy is ignored: only daily, weekly",
		"pull_policy: every_day":           `4: error: services.a.pull_policy: "every_day" has no interval`,

		"pre_start: ./migrate":                              "4: error: services.a.pre_start must be a list",
		"pre_start: [./migrate]":                            "4: error: services.a.pre_start: write each entry like",
		"pre_start:\n  - command: x\n    volumes: []":       "6: error: services.a.pre_start: volumes is refused",
		"pre_start:\n  - command: x\n    per_replica: true": "6: error: services.a.pre_start: per_replica is refused",
		"pre_stop:\n  - command: x\n  - user: u":            "6: error: services.a.pre_stop: it has no command",
		"post_start: [{command: x, image: y}]":              "4: error: services.a.post_start: it runs in the task's",
		`post_start: [{command: "a 'b"}]`:                   "4: error: services.a.post_start: command must be",
		"post_start: [{command: x, environment: A=1}]":      "4: error: services.a.post_start: environment must be",
		"gpus: many":                          `4: error: services.a.gpus: "many" is not all, or a number`,
		"gpus: [{count: 1, device_ids: [a]}]": "4: error: services.a.gpus: count and device_ids exclude",
		"gpus: [{device_ids: ['a b']}]":       `4: error: services.a.gpus: device "a b" is not an index`,
		"gpus: [{options: {a: b}}]":           "4: error: services.a.gpus: options is refused",
		"gpus: [{driver: intel}]":             "4: error: services.a.gpus: driver intel is not one of",
		"deploy: {resources: {reservations: {devices: [{capabilities: [tpu]}]}}}": "devices: only GPUs can be reserved",
	} {
		_, found := loadServices(t, ModeCompose, "a:\n  image: x\n  "+strings.ReplaceAll(keys, "\n", "\n  ")+others)
		if !strings.Contains(found, want) || strings.Contains(found, "\n") {
			t.Errorf("%s: got %q, want %q", keys, found, want)
		}
	}
}

// Each case also loads what PrintConfig prints for it.
func TestKeysThatTheDockerCLILacks(t *testing.T) {
	const pool = "{subnet: 10.1.0.0/24, gateway: 10.1.0.9, ip_range: 10.1.0.128/25, aux_addresses: {p: 10.1.0.7}}"
	for keys, want := range map[string]string{
		"dns_opt: [use-vc]": `"DNSConfig":{"Options":["use-vc"]}`,
		"mem_limit: 8m, memswap_limit: 9m, mem_swappiness: 0": `"SwapBytes":1048576,"MemorySwappiness":0`,
		"mem_limit: 8m, memswap_limit: -1":                    `"SwapBytes":-1`,
		"label_file: a.labels, labels: [a=own]":               `"Labels":{"a":"own","b":"file",`,
		"extra_hosts: {h: [192.0.2.1, '::1']}":                `"Hosts":["192.0.2.1 h","::1 h"]`,
		"devices: [{source: /dev/a, permissions: r}]":         `"shoal.devices":"/dev/a:r"`,
		"deploy: {restart_policy: {condition: always}}":       `"Condition":"any"`,
		"networks: {n: {interface_name: lan0}}":               `"com.docker.network.endpoint.ifname":"lan0"`,

		"networks: [n]": `"IPRange":"10.1.0.128/25","Gateway":"10.1.0.9","AuxiliaryAddresses":{"p":"10.1.0.7"}`,
	} {
		files := writeFiles(t, map[string]string{"a.labels": "a=file\nb=file"},
			"services: {a: {image: x, "+keys+"}}\nnetworks: {n: {driver: bridge, ipam: {config: ["+pool+"]}}}")

		var printed strings.Builder
		if err := PrintConfig(Options{Files: files}, &printed, io.Discard); err != nil {
			t.Fatal(err)
		}

		for _, file := range append(files, writeFiles(t, nil, printed.String())...) {
			if got := string(toJSON(t, mustLoad(t, file))); !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s", readText(t, file), got, want)
			}
		}
	}
}

func TestAbsoluteSourceInTheProjectGetsAWarning(t *testing.T) {
	files := writeProject(t, "-- 1.yaml --\nservices: {a: {image: x, volumes: ['${PWD}/conf:/a', '/srv:/b']}}\n")
	dir, _ := os.Getwd()
	_, found, err := validate("s", Options{Files: files, Env: map[string]string{"PWD": dir}, IsComposeMode: true})
	if err != nil || len(found) != 1 || !strings.Contains(found[0].String(), "conf must exist on each node") {
		t.Errorf("got %v and %v, want a warning about conf", err, found)
	}
}
