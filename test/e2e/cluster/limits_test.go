package cluster_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// TestAbsurdSizesHoldUpNobody asks a daemon with a memory limit for absurd sizes through every door. Each is refused
// by name or served, and an ordinary service starts afterwards.
func TestAbsurdSizesHoldUpNobody(t *testing.T) {
	const memoryLimit = 768 << 20

	tl := e2e.NewLab(t, 1)
	pid, err := tl.DaemonPID(1)
	if err == nil {
		err = unix.Prlimit(pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: memoryLimit, Max: memoryLimit}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}

	tl.CreateSwarm(1, 1)
	tl.CLI(1, "network", "create", "--driver", "overlay", "--subnet", "100.64.0.0/10",
		"--ipv6", "--subnet", "fd42::/16", "wide")
	askAbsurdByAPI(tl)
	askAbsurdByClient(tl)

	// Only the node finds out what a template yields: 3 GB here.
	bomb := tl.WriteTempFile(`{{range 300}}{{printf "%9999d" 1}}{{end}}`)
	id := tl.CLI(1, "secret", "create", "--template-driver", "golang", "bomb", bomb)
	tl.CallAPI(1, "POST", "/services/create",
		e2e.ServiceJSON(secretsJSON(1000, id, "bomb"), `,"RestartPolicy":{"Condition":"none"}`, ""))
	tl.WaitFor(time.Minute, "the node refuses the task", func(context.Context) error {
		if out := tl.CLI(1, "service", "ps", "--no-trunc", "x"); !strings.Contains(out, "a task may have 64 MiB") {
			return errors.New(out)
		}

		return nil
	})

	// More ports than one netlink message holds.
	ports := `,"Name":"web","EndpointSpec":{"Ports":[` +
		e2e.RepeatJSON(3000, `{"TargetPort":80,"PublishedPort":#,"PublishMode":"host"}`) + "]}"
	status, body := tl.CallAPI(1, "POST", "/services/create",
		e2e.ServiceJSON("", `,"Networks":[{"Target":"wide"}]`, ports))
	if status != http.StatusCreated {
		t.Fatal(body)
	}

	for port := 10_000; port < 13_000; port += 299 {
		tl.WaitAllRespond(lab.ClientNamespace, fmt.Sprintf("http://%s:%d/", tl.Host(1).Addr, port), 1, 2*time.Minute)
	}
}

func secretsJSON(n int, id, name string) string {
	return `,"Secrets":[` +
		e2e.RepeatJSON(n, `{"SecretID":"`+id+`","SecretName":"`+name+`","File":{"Name":"f#","UID":"0","GID":"0"}}`) +
		"]"
}

func askAbsurdByAPI(tl *e2e.TestLab) {
	big := tl.CLI(1, "secret", "create", "big", tl.WriteTempFile(strings.Repeat("x", 500_000)))
	list := func(key string, n int, item string) string { return `,"` + key + `":[` + e2e.RepeatJSON(n, item) + "]" }
	subnets := `"IPAM":{"Config":[` + e2e.RepeatJSON(50_000, `{"Subnet":"10.9.0.0/24"}`) + "]}}"
	aux := `"IPAM":{"Config":[{"Subnet":"10.9.0.0/24","AuxiliaryAddresses":{` +
		e2e.RepeatJSON(50_000, `"#":"10.9.0.9"`) + "}}]}}"
	hostPorts := list("Ports", 50_000, `{"TargetPort":1,"PublishedPort":#,"PublishMode":"host"}`)

	for _, tc := range []struct{ kind, body, want string }{
		{"services", e2e.ServiceJSON("", "", `,"Mode":{"ReplicatedJob":{"TotalCompletions":1000000000}}`),
			"holds at most"},
		{"services", e2e.ServiceJSON("", "", `,"EndpointSpec":{"Mode":"vip"`+hostPorts+"}"),
			"host-mode ports are too many"},
		{"services", e2e.ServiceJSON(list("Env", 200_000, `"A#=1"`), "", ""), "variables are too many"},
		{"services", e2e.ServiceJSON(list("Env", 5000, `"A#={{range 300}}{{printf \"%9999d\" 1}}{{end}}"`), "", ""),
			"the template takes more than"},
		{"services", e2e.ServiceJSON(list("Mounts", 20_001, `{"Type":"tmpfs","Target":"/#"}`), "", ""),
			"mounts are too many"},
		{"services", e2e.ServiceJSON(list("Mounts", 1_000_000, "{}"), "", ""), "too many objects"},
		{"services", e2e.ServiceJSON(secretsJSON(1000, big, "big"), "", ""), "a task may have 64 MiB"},
		{"services", e2e.ServiceJSON("", `,"Networks":[{"Target":"wide"`+list("Aliases", 100_000, `"a#"`)+"}]", ""),
			"aliases on a network are too many"},
		{"services", e2e.ServiceJSON("", `,"Placement":{"MaxReplicas":1`+list("Constraints", 20_000,
			`"node.id!=#"`)+"}",
			""), "constraints are too many"},
		{"networks", `{"Name":"x","Driver":"overlay",` + subnets, "subnets are too many"},
		{"networks", `{"Name":"x",` + subnets, "subnets are too many"},
		{"networks", `{"Name":"x",` + aux, "addresses are too many"},
		{"secrets", `{"Name":"x","Data":"` + strings.Repeat("A", 3<<20) + `"}`, "512000"},
		{"configs", `{"Name":"x","Data":"` + strings.Repeat("A", 3<<20) + `"}`, "1024000"},
	} {
		status, body := tl.CallAPI(1, "POST", "/"+tc.kind+"/create", tc.body)
		if status != http.StatusBadRequest || !strings.Contains(body, tc.want) {
			tl.T.Errorf("got %d %.300s, want 400 and %q", status, body, tc.want)
		}
	}
}

func askAbsurdByClient(tl *e2e.TestLab) {
	compose := func(service string) string {
		return "stack deploy --detach s -c " + tl.WriteTempFile("services: {a: {image: 'hello:1', "+service+"}}")
	}
	replicas := `[{"ID":"a","Spec":` + e2e.ServiceJSON("", "", `,"Mode":{"Replicated":{"Replicas":1000000000}}`) + "}]"
	subnets := `[{"Id":"a","Name":"x","Scope":"swarm","Driver":"overlay","IPAM":{"Config":[` +
		e2e.RepeatJSON(20_000, `{"Subnet":"10.9.0.0/24"}`) + "]}}]"

	for _, tc := range []struct{ command, want string }{
		{"service create --detach --replicas 1000000000 hello:1", "holds at most"},
		{"service create --detach --publish 81:80 --autoscale-connections 1 --autoscale-max 1000000000 hello:1",
			"from 1 to 10000"},
		{"service create --detach --publish 10000-10999:10000-10999 --replicas 9000 hello:1", "it may have 500"},
		{compose("deploy: {replicas: 1000000000}"), "holds at most"},
		{compose("ports: ['10000-10999:10000-10999'], deploy: {replicas: 9000}"), "it may have 500"},
		{"swarm import " + serveSourceSwarm(tl, "services", replicas), "holds at most"},
		{"swarm import " + serveSourceSwarm(tl, "networks", subnets), "subnets are too many"},
	} {
		tl.WantRefusal(1, []string{tc.want}, strings.Fields(tc.command)...)
	}
}

// serveSourceSwarm returns the address of a mock swarm that has only the given list.
func serveSourceSwarm(tl *e2e.TestLab, kind, list string) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.47")
		answers := map[string]string{kind: list, "info": `{"Swarm":{"ControlAvailable":true,"Cluster":{"ID":"other"}}}`}
		fmt.Fprint(w, cmp.Or(answers[path.Base(r.URL.Path)], "[]"))
	}))
	tl.T.Cleanup(server.Close)

	return "tcp://" + server.Listener.Addr().String()
}
