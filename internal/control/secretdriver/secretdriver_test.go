package secretdriver_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/secretdriver"
)

// fakeDriver is a secret driver with a canned response.
type fakeDriver struct {
	implements, response string
	status               int
	lastRequest          map[string]any
}

func (d *fakeDriver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.Method + " " + r.URL.Path {
	case "POST /Plugin.Activate":
		fmt.Fprintf(w, `{"Implements":[%q]}`, d.implements)
	case "POST /SecretProvider.GetSecret":
		d.lastRequest = nil
		if err := json.NewDecoder(r.Body).Decode(&d.lastRequest); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		if d.status != 0 {
			w.WriteHeader(d.status)
		}

		fmt.Fprint(w, d.response)
	default:
		http.NotFound(w, r)
	}
}

// listen serves the driver on the socket.
func listen(t *testing.T, h http.Handler, path string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}

	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}

	srv := httptest.NewUnstartedServer(h)
	srv.Listener.Close()
	srv.Listener = l
	srv.Start()
	t.Cleanup(srv.Close)
}

func secretOf(driver string) *cluster.Secret {
	s := &cluster.Secret{}
	s.ID, s.Spec.Name, s.Spec.Labels, s.Spec.Driver = "s1", "pass", map[string]string{"path": "kv/pass"}, &swarm.Driver{Name: driver}
	return s
}

func sampleTask() (*cluster.Service, *cluster.Task) {
	svc := &cluster.Service{}
	svc.Spec.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR, Ports: []swarm.PortConfig{
		{
			Protocol:      network.UDP,
			TargetPort:    53,
			PublishedPort: 5353,
			PublishMode:   swarm.PortConfigPublishModeHost,
		},
	}}
	t := &cluster.Task{ServiceName: "web"}
	t.ID, t.ServiceID, t.Slot, t.NodeID, t.Labels = "t1", "svc", 2, "n1", map[string]string{"tier": "db"}
	t.Spec.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1", Hostname: "h"}
	return svc, t
}

func TestSecretRequestMatchesSwarm(t *testing.T) {
	dir := t.TempDir()
	d := &fakeDriver{implements: "secretprovider", response: `{"Value":"aHVudGVyMg=="}`}
	listen(t, d, filepath.Join(dir, "vault.sock"))
	svc, task := sampleTask()
	got, err := secretdriver.New(dir, nil).FetchSecret(t.Context(), secretOf("vault"), svc, task)
	if err != nil || string(got) != "hunter2" {
		t.Errorf("the value is %q, %v", got, err)
	}

	want := map[string]any{
		"SecretName": "pass", "SecretLabels": map[string]any{"path": "kv/pass"},
		"ServiceID": "svc", "ServiceName": "web", "ServiceHostname": "h", "ServiceLabels": map[string]any{"tier": "db"},
		"TaskID": "t1", "TaskName": "web.2.t1", "TaskImage": "hello:1", "NodeID": "n1",
		"ServiceEndpointSpec": map[string]any{
			"Mode": 1.0,
			"Ports": []any{map[string]any{
				"Protocol":      1.0,
				"TargetPort":    53.0,
				"PublishedPort": 5353.0,
				"PublishMode":   1.0,
			}},
		},
	}
	if d := cmp.Diff(want, d.lastRequest); d != "" {
		t.Error(d)
	}
}

func TestWhereAPluginIsFound(t *testing.T) {
	sockets, specs := t.TempDir(), t.TempDir()
	d := &fakeDriver{implements: "secretprovider", response: `{"Value":"eA=="}`}
	listen(t, d, filepath.Join(sockets, "below", "below.sock"))
	listen(t, d, filepath.Join(specs, "elsewhere"))
	plain, secure := httptest.NewServer(d), httptest.NewTLSServer(d)
	defer plain.Close()
	defer secure.Close()
	for name, text := range map[string]string{
		"unix.spec":      "unix://" + specs + "/elsewhere\n",
		"tcp.spec":       strings.Replace(plain.URL, "http", "tcp", 1),
		"tls.json":       `{"Addr":"` + secure.URL + `","TLSConfig":{"InsecureSkipVerify":true}}`,
		"unknown.json":   `{"Addr":"` + secure.URL + `"}`,
		"bad.json":       "Addr",
		"nowhere.spec":   "somewhere",
		"not-there.spec": "unix:///nonexistent/x.sock",
	} {
		if err := os.WriteFile(filepath.Join(specs, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	p := secretdriver.New(sockets, []string{"/nonexistent", specs})
	for name, want := range map[string]string{
		"below": "", "unix": "", "tcp": "", "tls": "",
		"unknown":   "certificate",
		"bad":       "reading where plugin bad listens",
		"nowhere":   `"somewhere" begins with none of`,
		"not-there": "no such file",
		"gone":      `plugin "gone" not found: there is no ` + sockets + "/gone.sock",
		"../x":      "invalid plugin name",
	} {
		svc, task := sampleTask()
		_, err := p.FetchSecret(t.Context(), secretOf(name), svc, task)
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("plugin %s: %v, want %q", name, err, want)
		}

		if name == "gone" && !errdefs.IsNotFound(err) {
			t.Errorf("got %v, want NotFound", err)
		}
	}
}

// Errors are compared in full, so they cannot leak a response.
func TestBadResponses(t *testing.T) {
	for _, tc := range []struct {
		name   string
		driver fakeDriver
		want   string
	}{
		{"an error", fakeDriver{response: `{"Err":"no such key"}`}, "plugin vault: no such key"},
		{"an error with a status", fakeDriver{response: `{"Err":"sealed"}`, status: 500}, "plugin vault: sealed"},
		{"a status", fakeDriver{response: `{"Value":"Y2FuYXJ5"}`, status: 500},
			"plugin vault: it answered /SecretProvider.GetSecret with 500 Internal Server Error"},
		{"no base64", fakeDriver{response: `{"Value":"canary!"}`},
			"plugin vault: its response to /SecretProvider.GetSecret is malformed"},
		{"nothing", fakeDriver{response: `{}`},
			"plugin vault gave 0 bytes: secret data must be larger than 0 and less than 512000 bytes"},
		{"too much", fakeDriver{response: strings.Repeat("canary", 1<<18)},
			"plugin vault: its response exceeds 1048576 bytes"},
		{"another kind", fakeDriver{implements: "VolumeDriver"},
			"plugin vault does not implement the requested driver: it is not a secretprovider"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.driver.implements == "" {
				tc.driver.implements = "secretprovider"
			}

			dir := t.TempDir()
			listen(t, &tc.driver, filepath.Join(dir, "vault.sock"))
			svc, task := sampleTask()
			_, err := secretdriver.New(dir, nil).FetchSecret(t.Context(), secretOf("vault"), svc, task)
			if err == nil || err.Error() != tc.want {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
}

func TestADriverThatHangsIsGivenUp(t *testing.T) {
	dir := t.TempDir()
	listen(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }),
		filepath.Join(dir, "vault.sock"))
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	svc, task := sampleTask()
	_, err := secretdriver.New(dir, nil).FetchSecret(ctx, secretOf("vault"), svc, task)
	if err == nil || err.Error() != "plugin vault: it did not answer in time" {
		t.Error(err)
	}
}
