package compose

import (
	"io"
	"testing"

	"github.com/docker/cli/cli/compose/loader"
	"github.com/google/go-cmp/cmp"
)

func TestAdapt(t *testing.T) {
	env := map[string]string{"RESTART": "on-failure:3", "COMPOSE_PROFILES": "extra,more"}
	for name, c := range map[string]struct {
		files []string
		want  []string
	}{
		"nothing to do": {
			files: []string{"services: {a: {image: x, deploy: {replicas: 2}}}"},
			want:  []string{"services: {a: {image: x, deploy: {replicas: 2}}}"},
		},
		"short": {
			files: []string{"services: {a: {depends_on: [b, c]}, b: {}, c: {}}"},
			want:  []string{"services: {a: {deploy: {labels: {shoal.depends-on: 'b:service_started,c:service_started'}}}, b: {}, c: {}}"},
		},
		"long": {
			files: []string{
				"services: {a: {depends_on: {b: {condition: service_healthy}, c: {condition: service_started, required: false}, " +
					"d: {condition: service_completed_successfully, restart: true}}}, b: {}, d: {}}",
			},
			want: []string{"services: {a: {deploy: {labels: {shoal.depends-on: 'b:service_healthy,d:service_completed_successfully', " +
				"shoal.restarts-with: d}}}, b: {}, d: {}}"},
		},
		"in two files": {
			files: []string{"services: {a: {depends_on: [b]}, b: {}, c: {}}",
				"services: {a: {depends_on: {b: {condition: service_healthy}, c: {}}}}"},
			want: []string{
				"services: {a: {deploy: {labels: {shoal.depends-on: 'b:service_healthy,c:service_started'}}}, b: {}, c: {}}",
			},
		},
		"access": {
			files: []string{"services: {a: {privileged: true, devices: ['/dev/a:/dev/b:r', /dev/c], deploy: {labels: [x=y]}}, b: {privileged: 'false'}}"},
			want:  []string{"services: {a: {deploy: {labels: [x=y, 'shoal.devices=/dev/a:/dev/b:r,/dev/c', shoal.privileged=true]}}, b: {}}"},
		},
		"access withdrawn": {
			files: []string{"services: {a: {privileged: true}}", "services: {a: {privileged: false}}"},
			want:  []string{"services: {a: {}}"},
		},
		"restart": {
			files: []string{
				"services: {a: {restart: '${RESTART}'}, b: {restart: 'no'}, c: {restart: unless-stopped}, " +
					"d: {restart: always, deploy: {restart_policy: {condition: none}}}, e: {restart: always, deploy: {mode: replicated-job}}}",
			},
			want: []string{
				"services: {a: {deploy: {restart_policy: {condition: on-failure, max_attempts: 3}}}, " +
					"b: {deploy: {restart_policy: {condition: none}}}, c: {deploy: {restart_policy: {condition: any}}}, " +
					"d: {deploy: {restart_policy: {condition: none}}}, e: {deploy: {mode: replicated-job}}}",
			},
		},
		"profiles": {
			files: []string{"services: {a: {}, b: {profiles: [debug]}, c: {profiles: [debug, more]}, d: {profiles: [given]}}"},
			want:  []string{"services: {a: {}, c: {}, d: {}}"},
		},
		"versions that differ": {
			files: []string{"{version: '3.8', services: {a: {}}}", "services: {a: {}}"},
			want:  []string{"services: {a: {}}"},
		},
		"contents": {
			files: []string{"{services: {}, secrets: {s: {environment: RESTART}}, configs: {c: {content: '${RESTART}!'}, d: {external: true}}}"},
			want: []string{
				"{services: {}, secrets: {s: {file: /dev/null}}, configs: {c: {file: /dev/null}, d: {external: true}}}",
			},
		},
		"what Compose's config prints": {
			files: []string{
				"{name: shop, services: {a: {command: null, ports: [{mode: ingress, target: 80, published: '8080', name: x}], " +
					"secrets: [{source: s, mode: '0440'}], volumes: [{type: tmpfs, target: /t, tmpfs: {size: '67108864'}}], " +
					"env_file: [{path: b.env, required: false}], deploy: {resources: {limits: {cpus: 0.5}}}}}, " +
					"networks: {default: {name: shop_default}, out: {name: proxy, external: true}}}",
			},
			want: []string{
				"{networks: {default: {}, out: {name: proxy, external: true}}, " +
					"services: {a: {ports: [{mode: ingress, target: 80, published: 8080}], secrets: [{source: s, mode: 288}], " +
					"volumes: [{type: tmpfs, target: /t, tmpfs: {size: 67108864}}], deploy: {resources: {limits: {cpus: '0.5'}}}}}}",
			},
		},
		"files in memory": {
			files: []string{
				"{version: '3.3', services: {a: {tmpfs: /run, shm_size: 64mb}, b: {tmpfs: ['/tmp:size=1k,mode=1777', /c], volumes: ['d:/d']}}}",
			},
			want: []string{
				"services: {a: {volumes: [{type: tmpfs, target: /run}, {type: tmpfs, target: /dev/shm, tmpfs: {size: 67108864}}]}, " +
					"b: {volumes: ['d:/d', {type: tmpfs, target: /tmp, tmpfs: {size: 1024}}, {type: tmpfs, target: /c}]}}",
			},
		},
		"of version 2": {
			files: []string{
				"services: {a: {mem_limit: 50m, cpus: 0.5, pids_limit: 9, scale: 2, pull_policy: always}, " +
					"b: {mem_limit: 1g, scale: 3, deploy: {replicas: 1, resources: {limits: {memory: 2g}}}}}",
			},
			want: []string{
				"services: {a: {deploy: {replicas: 2, resources: {limits: {memory: 50m, cpus: '0.5', pids: 9}}}}, " +
					"b: {deploy: {replicas: 1, resources: {limits: {memory: 2g}}}}}",
			},
		},
	} {
		a, err := readFiles(Options{Files: writeFiles(t, nil, c.files...), Profiles: []string{"given"}, Env: env})
		if err != nil {
			t.Fatal(err)
		}

		var want []map[string]any
		for _, text := range c.want {
			f, err := loader.ParseYAML([]byte(text))
			if err != nil {
				t.Fatal(err)
			}

			want = append(want, f)
		}

		if d, err := cmp.Diff(want, a.files), report(a.findings, io.Discard); err != nil || d != "" {
			t.Errorf("%s: %v\n%s", name, err, d)
		}
	}
}
