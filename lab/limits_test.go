package lab_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/lab"
)

// TestAbsurdSizesHoldUpNobody asks a daemon with a memory limit for absurd sizes through every door. Each is refused
// by name or served, and an ordinary service starts afterwards.
func TestAbsurdSizesHoldUpNobody(t *testing.T) {
	const memoryLimit = 768 << 20

	tl := newTestLab(t, 1)
	pid, err := tl.DaemonPID(1)
	if err == nil {
		err = unix.Prlimit(pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: memoryLimit, Max: memoryLimit}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}

	tl.createSwarm(1, 1)
	tl.shoal(1, "network", "create", "--driver", "overlay", "--subnet", "100.64.0.0/10",
		"--ipv6", "--subnet", "fd42::/16", "wide")
	tl.askAbsurdByAPI()
	tl.askAbsurdByClient()

	// Only the node finds out what a template yields: 3 GB here.
	bomb := tl.writeTempFile(`{{range 300}}{{printf "%9999d" 1}}{{end}}`)
	id := tl.shoal(1, "secret", "create", "--template-driver", "golang", "bomb", bomb)
	tl.callAPI(1, "POST", "/services/create",
		serviceJSON(secretsJSON(1000, id, "bomb"), `,"RestartPolicy":{"Condition":"none"}`, ""))
	tl.waitFor(time.Minute, "the node refuses the task", func(context.Context) error {
		if out := tl.shoal(1, "service", "ps", "--no-trunc", "x"); !strings.Contains(out, "a task may have 64 MiB") {
			return errors.New(out)
		}

		return nil
	})

	// More ports than one netlink message holds.
	ports := `,"Name":"web","EndpointSpec":{"Ports":[` +
		repeatJSON(3000, `{"TargetPort":80,"PublishedPort":#,"PublishMode":"host"}`) + "]}"
	status, body := tl.callAPI(1, "POST", "/services/create", serviceJSON("", `,"Networks":[{"Target":"wide"}]`, ports))
	if status != http.StatusCreated {
		t.Fatal(body)
	}

	for port := 10_000; port < 13_000; port += 299 {
		tl.waitAllRespond(lab.ClientNamespace, fmt.Sprintf("http://%s:%d/", tl.Host(1).Addr, port), 1, 2*time.Minute)
	}
}

// repeatJSON joins n copies of item, with # replaced by the numbers from 10,000 on.
func repeatJSON(n int, item string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = strings.ReplaceAll(item, "#", strconv.Itoa(10_000+i))
	}

	return strings.Join(items, ",")
}

// serviceJSON returns the spec of a service x with more fields in its container, its task template and itself.
func serviceJSON(container, task, service string) string {
	return `{"Name":"x","TaskTemplate":{"ContainerSpec":{"Image":"hello:1"` + container + "}" + task + "}" + service +
		"}"
}

func secretsJSON(n int, id, name string) string {
	return `,"Secrets":[` +
		repeatJSON(n, `{"SecretID":"`+id+`","SecretName":"`+name+`","File":{"Name":"f#","UID":"0","GID":"0"}}`) + "]"
}

func (tl *testLab) writeTempFile(content string) string {
	name := filepath.Join(tl.t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		tl.t.Fatal(err)
	}

	return name
}

func (tl *testLab) askAbsurdByAPI() {
	big := tl.shoal(1, "secret", "create", "big", tl.writeTempFile(strings.Repeat("x", 500_000)))
	list := func(key string, n int, item string) string { return `,"` + key + `":[` + repeatJSON(n, item) + "]" }
	subnets := `"IPAM":{"Config":[` + repeatJSON(50_000, `{"Subnet":"10.9.0.0/24"}`) + "]}}"
	aux := `"IPAM":{"Config":[{"Subnet":"10.9.0.0/24","AuxiliaryAddresses":{` +
		repeatJSON(50_000, `"#":"10.9.0.9"`) + "}}]}}"
	hostPorts := list("Ports", 50_000, `{"TargetPort":1,"PublishedPort":#,"PublishMode":"host"}`)

	for _, tc := range []struct{ kind, body, want string }{
		{"services", serviceJSON("", "", `,"Mode":{"ReplicatedJob":{"TotalCompletions":1000000000}}`), "holds at most"},
		{"services", serviceJSON("", "", `,"EndpointSpec":{"Mode":"vip"`+hostPorts+"}"),
			"host-mode ports are too many"},
		{"services", serviceJSON(list("Env", 200_000, `"A#=1"`), "", ""), "variables are too many"},
		{"services", serviceJSON(list("Env", 5000, `"A#={{range 300}}{{printf \"%9999d\" 1}}{{end}}"`), "", ""),
			"the template takes more than"},
		{"services", serviceJSON(list("Mounts", 20_001, `{"Type":"tmpfs","Target":"/#"}`), "", ""),
			"mounts are too many"},
		{"services", serviceJSON(list("Mounts", 1_000_000, "{}"), "", ""), "too many objects"},
		{"services", serviceJSON(secretsJSON(1000, big, "big"), "", ""), "a task may have 64 MiB"},
		{"services", serviceJSON("", `,"Networks":[{"Target":"wide"`+list("Aliases", 100_000, `"a#"`)+"}]", ""),
			"aliases on a network are too many"},
		{"services", serviceJSON("", `,"Placement":{"MaxReplicas":1`+list("Constraints", 20_000, `"node.id!=#"`)+"}",
			""), "constraints are too many"},
		{"networks", `{"Name":"x","Driver":"overlay",` + subnets, "subnets are too many"},
		{"networks", `{"Name":"x",` + subnets, "subnets are too many"},
		{"networks", `{"Name":"x",` + aux, "addresses are too many"},
		{"secrets", `{"Name":"x","Data":"` + strings.Repeat("A", 3<<20) + `"}`, "512000"},
		{"configs", `{"Name":"x","Data":"` + strings.Repeat("A", 3<<20) + `"}`, "1024000"},
	} {
		status, body := tl.callAPI(1, "POST", "/"+tc.kind+"/create", tc.body)
		if status != http.StatusBadRequest || !strings.Contains(body, tc.want) {
			tl.t.Errorf("got %d %.300s, want 400 and %q", status, body, tc.want)
		}
	}
}

func (tl *testLab) askAbsurdByClient() {
	compose := func(service string) string {
		return "stack deploy --detach s -c " + tl.writeTempFile("services: {a: {image: 'hello:1', "+service+"}}")
	}
	replicas := `[{"ID":"a","Spec":` + serviceJSON("", "", `,"Mode":{"Replicated":{"Replicas":1000000000}}`) + "}]"
	subnets := `[{"Id":"a","Name":"x","Scope":"swarm","Driver":"overlay","IPAM":{"Config":[` +
		repeatJSON(20_000, `{"Subnet":"10.9.0.0/24"}`) + "]}}]"

	for _, tc := range []struct{ command, want string }{
		{"service create --detach --replicas 1000000000 hello:1", "holds at most"},
		{"service create --detach --publish 81:80 --autoscale-connections 1 --autoscale-max 1000000000 hello:1",
			"from 1 to 10000"},
		{"service create --detach --publish 10000-10999:10000-10999 --replicas 9000 hello:1", "it may have 500"},
		{compose("deploy: {replicas: 1000000000}"), "holds at most"},
		{compose("ports: ['10000-10999:10000-10999'], deploy: {replicas: 9000}"), "it may have 500"},
		{"swarm import " + tl.serveSourceSwarm("services", replicas), "holds at most"},
		{"swarm import " + tl.serveSourceSwarm("networks", subnets), "subnets are too many"},
	} {
		tl.wantRefusal(1, []string{tc.want}, strings.Fields(tc.command)...)
	}
}

// serveSourceSwarm returns the address of a mock swarm that has only the given list.
func (tl *testLab) serveSourceSwarm(kind, list string) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.47")
		answers := map[string]string{kind: list, "info": `{"Swarm":{"ControlAvailable":true,"Cluster":{"ID":"other"}}}`}
		fmt.Fprint(w, cmp.Or(answers[path.Base(r.URL.Path)], "[]"))
	}))
	tl.t.Cleanup(server.Close)

	return "tcp://" + server.Listener.Addr().String()
}
