package compose

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestKeysForOneHost(t *testing.T) {
	const (
		socket = "volumes: ['/var/run/docker.sock:/s']"
		fixed  = "networks: {lan: {ipv4_address: 10.1.0.5}}"
	)

	// The texts are looked for in the findings and in the spec of service a.
	for _, c := range []struct{ a, b, want, unwanted string }{
		{a: "network_mode: 'service:b'", want: `"shoal.depends-on":"b:service_started"`, unwanted: "Networks"},
		{a: "network_mode: 'container:vpn'", b: "container_name: vpn", want: `"shoal.network-of":"b"`},
		{a: "network_mode: 'container:vpn'", want: "no service of the stack has"},
		{a: "network_mode: 'service:b', hostname: h", want: "give them to b"},
		{a: "network_mode: 'service:b'", b: "pid: 'service:a'", want: "cycle"},
		{a: "ipc: 'service:b'", want: "cannot share the memory"},
		{a: "volumes_from: [b]", b: "volumes_from: [a]", want: "cycle"},
		{a: "volumes_from: ['b:ro']", b: "volumes: ['/srv:/d']", want: `"Source":"/srv","Target":"/d","ReadOnly":true`},
		{b: socket, want: `"shoal.together":"b"`},
		{b: socket + ", command: --providers.swarm", unwanted: "together"},
		{b: socket + ", deploy: {labels: {shoal.together: ''}}", unwanted: "together"},
		{a: socket, unwanted: "CreateMountpoint"},
		{a: "volumes: ['/srv:/d:ro']", want: "CreateMountpoint", unwanted: "host-folder"},
		{a: "volumes: ['/srv:/d:ro']", b: "volumes: ['/srv/x:/d']", want: "s_host-folder.srv.x"},
		{a: "volumes: [{type: bind, source: /srv, target: /d, bind: {create_host_path: false}}]", unwanted: "host-folder"},
		{a: "volumes: ['~/x:/d']", want: "~/x means /me/x on the node"},
		{a: fixed + ", scale: 2", want: "only one task"},
		{a: fixed, b: fixed, want: "that of service a too"},
		{a: "networks: {default: {ipv4_address: 10.1.0.5}}", want: "in no subnet"},
		{a: "environment: {A: '{{.Task.Slot}}', B: '{{.Word}}'}", want: `"A={{.Task.Slot}}","B={{\"{{\"}}.Word}}"`},
	} {
		files := writeProject(t, fmt.Sprintf("-- 1.yaml --\nservices: {a: {image: x, %s}, b: {image: x, %s}}\n"+
			"networks: {lan: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}\n", c.a, c.b))
		opts := Options{Files: files, IsComposeMode: true, Env: map[string]string{"HOME": "/me"}}

		var out strings.Builder
		s, err := Load("s", opts, &out)
		if err == nil {
			err = json.NewEncoder(&out).Encode(s.Services[0])
		}

		got := fmt.Sprint(&out, err)
		if !strings.Contains(got, c.want) || c.unwanted != "" && (err != nil || strings.Contains(got, c.unwanted)) {
			t.Errorf("got %s, want %+v", got, c)
		}
	}
}

func TestLongNameBlamesTheStack(t *testing.T) {
	files := writeProject(t, "-- 1.yaml --\nservices: {"+strings.Repeat("a", 56)+": {image: x}}\n")
	_, err := Load("self-hosted", Options{Files: files}, new(strings.Builder))
	if want := "at most 6, as with -p"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
