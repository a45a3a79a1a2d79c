package cloud_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/awstest"
	"shoal.dev/shoal/lab/cloudtest"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

const (
	cloudHosts = 8
	// balancerHost stays off, because AWS's load balancer has its address.
	balancerHost = 2
	storyTimeout = 30 * time.Minute
	hostKeyPath  = "/etc/ssh/ssh_host_ed25519_key"
)

// cloudLab is a lab whose hosts are the servers of a mock account. It implements [cloudtest.Hosts].
type cloudLab struct {
	e2e.Laptop
	account     cloudtest.Account
	environment []string
	// stacks holds what the machines of each AWS stack talk to.
	stacks  map[string]*awstest.Account
	network *awstest.Network
	work    sync.WaitGroup

	mu      sync.Mutex // guards servers
	servers map[int]*cloudServer
}

type cloudServer struct {
	stack         *awstest.Account // nil on Hetzner
	isOff, isGone bool
}

func newCloudLab(t *testing.T, provider string) *cloudLab {
	tl := e2e.NewLabWith(t, lab.Options{Nodes: cloudHosts, Off: true})
	tl.NeedSoftware()
	if _, err := os.Stat(filepath.Join(tl.Root, "bin", "shoal-cloud")); err != nil {
		need.Missing(t, "make shoal-cloud builds it: %v", err)
	}

	c := &cloudLab{Laptop: tl.BootBare(0), servers: map[int]*cloudServer{}}
	c.prepareLaptop()

	c.account = cloudtest.NewHetzner(c)
	if provider == "aws" {
		c.account = cloudtest.NewAWS(c, awstest.BalancerAddr)
		c.startStacks()
	}

	mux := http.NewServeMux()
	mux.Handle("/", c.account)
	mux.HandleFunc("/power-off", c.powerOff)

	t.Cleanup(c.work.Wait)
	url := c.serve(mux)
	c.environment = append(c.account.Environment(url), "PROVIDER="+provider, "POWER_OFF=curl -fsS "+url+"/power-off -d")
	return c
}

// startStacks prepares the machines' side of the story's stacks. Only the first has a load balancer.
func (c *cloudLab) startStacks() {
	open := map[string]string{"Bucket": "${Bucket}", "SSHKeys": "${SSHKeys}"} // awsScript fills these in
	c.stacks = map[string]*awstest.Account{}
	for _, name := range []string{"shop", "shop-drill", "shop-new"} {
		c.stacks[name] = awstest.Start(c.T, c.ListenForMock(), open)
	}

	account := c.account.(*cloudtest.AWS)
	account.SetBalancerDelay(2 * time.Second)
	c.network = c.stacks["shop"].StartNetwork(c.Lab)
	c.network.FollowTargets(func() map[int][]int { return account.ListTargets("shop") })

	c.stacks["shop-drill"].DeployForRestore()
	c.stacks["shop-new"].DeployForRestore()
}

func (c *cloudLab) SetParameter(stack, name, value string) {
	c.stacks[stack].Edit(func(s *awstest.State) {
		path := "/shoal/" + awstest.Swarm + "/" + name
		s.Parameters[path] = value
		if value == "" {
			delete(s.Parameters, path)
		}
	})
}

func (*cloudLab) KeepDisk(int) {}

func (c *cloudLab) CheckPorts(stack string) map[int][]int {
	if stack != "shop" {
		return nil
	}
	return c.network.CheckPorts()
}

// inBackground reports an error unless the test has ended.
func (c *cloudLab) inBackground(do func(context.Context) error) {
	c.work.Go(func() {
		if err := do(c.T.Context()); err != nil && c.T.Context().Err() == nil {
			c.T.Error(err)
		}
	})
}

func (c *cloudLab) update(n int, change func(*cloudServer)) cloudServer {
	c.mu.Lock()
	defer c.mu.Unlock()

	change(c.servers[n])
	return *c.servers[n]
}

func (c *cloudLab) server(n int) cloudServer { return c.update(n, func(*cloudServer) {}) }

func (c *cloudLab) Boot(m cloudtest.Machine) (int, string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	n := len(c.servers) + 1
	if n >= balancerHost {
		n++
	}

	stack := c.stacks[m.Stack]
	c.servers[n] = &cloudServer{stack: stack}
	c.inBackground(func(ctx context.Context) error {
		script, err := c.hetznerScript(m)
		if stack != nil {
			stack.Launch(n, m.Role)
			script, err = c.awsScript(n, m)
		}
		if err != nil {
			return err
		}

		return e2e.BootWithScript(ctx, c.Lab, n, script)
	})
	return n, c.Host(n).Addr
}

// hetznerScript does what cloud-init does with the keys of the user data that Shoal uses.
func (c *cloudLab) hetznerScript(m cloudtest.Machine) (string, error) {
	var config struct {
		Keys     map[string]string `json:"ssh_keys"`
		Commands []string          `json:"bootcmd"`
	}
	decoder := json.NewDecoder(strings.NewReader(strings.TrimPrefix(m.UserData, "#cloud-config\n")))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(&config)

	key := base64.StdEncoding.EncodeToString([]byte(config.Keys["ed25519_private"]))
	return fmt.Sprintf("set -e\n%s\nrm -f %[2]s*\n(umask 077; echo %[3]s | base64 -d >%[2]s)\n%[4]s",
		strings.Join(config.Commands, "\n"), hostKeyPath, key, c.startSSHD(m)), err
}

// awsScript runs the template's user data, and then prints the host key as cloud-init does.
func (c *cloudLab) awsScript(n int, m cloudtest.Machine) (string, error) {
	userData := strings.ReplaceAll(c.stacks[m.Stack].UserData(m.Role), "{{ v1.instance_id }}", fmt.Sprint("i-", n))
	for name, value := range m.Parameters {
		userData = strings.ReplaceAll(userData, "${"+name+"}", value)
	}

	if m.Parameters["SSHKeys"] != "" { // the machine has no key pair, and its user data must install the keys
		m.Keys = nil
	}

	const frame = `rm -f %[1]s*; ssh-keygen -q -t ed25519 -N '' -C root@machine -f %[1]s
%[2]s
%[3]s
printf -- '-----%%s SSH HOST KEY KEYS-----\n%%s\n' BEGIN "$(cat %[1]s.pub)" END '' >%[4]s
`
	script, err := e2e.UserScript(userData, m.Zone)
	return fmt.Sprintf(frame, hostKeyPath, c.startSSHD(m), script, filepath.Join(c.Host(n).Dir, "console")), err
}

func (c *cloudLab) ReadConsole(n int) string {
	output, _ := os.ReadFile(filepath.Join(c.Host(n).Dir, "console")) // it is missing until the boot has ended
	return string(output)
}

func (s cloudServer) lifecycle(n int) string {
	if instance := s.stack.State().Instances[fmt.Sprint("i-", n)]; instance != nil {
		return instance.Lifecycle
	}
	return ""
}

func (c *cloudLab) State(n int) cloudtest.HostState {
	switch s := c.server(n); {
	case s.isGone:
		return cloudtest.Gone
	case s.stack != nil && s.lifecycle(n) == "InService":
		return cloudtest.Ready
	}
	return cloudtest.Booting
}

func (c *cloudLab) Stop(n int, withNotice bool) {
	id := fmt.Sprint("i-", n)
	c.inBackground(func(ctx context.Context) error {
		s := c.server(n)
		if withNotice && !s.isOff { // the hook of a dead machine would time out
			s.stack.Edit(func(state *awstest.State) { state.Instances[id].Lifecycle = "Terminating:Wait" })
			if err := c.awaitHook(ctx, n); err != nil {
				return err
			}
		}

		defer c.update(n, func(s *cloudServer) { s.isGone = true })
		err := c.cutPower(ctx, n)
		if s.stack != nil {
			s.stack.Edit(func(state *awstest.State) { delete(state.Instances, id) })
		}
		return err
	})
}

func (c *cloudLab) cutPower(ctx context.Context, n int) error {
	if c.server(n).isOff {
		return nil
	}

	c.update(n, func(s *cloudServer) { s.isOff = true })
	return c.Kill(ctx, n)
}

func (c *cloudLab) awaitHook(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, e2e.AwsTimeout)
	defer cancel()

	return lab.WaitPatiently(ctx, "the termination hook is complete", func(context.Context) error {
		if state := c.server(n).lifecycle(n); state != "Terminating:Proceed" {
			return fmt.Errorf("host %d is %s", n, state)
		}
		return nil
	})
}

func (c *cloudLab) Route(address string, n int) {
	route := c.Command(c.T.Context(), 0, "ip", "route", "replace", address, "via", c.Host(n).Addr)
	if out, err := route.CombinedOutput(); err != nil {
		c.T.Errorf("%s: %v: %s", route, err, out)
	}
}

// powerOff cuts the power of the host whose address is the request's body. The account does not notice.
func (c *cloudLab) powerOff(w http.ResponseWriter, r *http.Request) {
	address, _ := io.ReadAll(r.Body) // a part matches no host
	for n := 1; n <= cloudHosts; n++ {
		if c.Host(n).Addr == string(address) && c.cutPower(r.Context(), n) == nil {
			return
		}
	}
	http.Error(w, "no such host", http.StatusNotFound)
}

// startBucket returns the address of a backup repository outside the account, and gives the laptop its key.
func (c *cloudLab) startBucket() string {
	buckets := s3mem.New()
	c.Check(buckets.CreateBucket("backups"))
	c.WriteFile("s3-key", []byte("id:secret\n"))
	return "s3:" + c.serve(gofakes3.New(buckets).Server()) + "/backups"
}

// serve returns the URL at which the lab reaches a handler until the test ends.
func (c *cloudLab) serve(handler http.Handler) string {
	listener, server := c.ListenForMock(), &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }() // until it is closed
	c.T.Cleanup(func() { server.Close() })
	return "http://" + listener.Addr().String()
}

// tellStory runs cloud-smoke.sh, which must leave the account as it was.
func tellStory(t *testing.T, provider string) {
	c := newCloudLab(t, provider)
	before := c.account.List()

	ctx, cancel := context.WithTimeout(t.Context(), storyTimeout)
	defer cancel()

	story := c.ShellCommand(ctx, `exec sh "$ROOT/test/e2e/cloud/smoke.sh"`)
	story.Env = append(slices.Concat(story.Env, c.environment),
		"NAME=shop", "YES=1", "LARGER="+cloudtest.Large, "REPOSITORY="+c.startBucket(), "KEY_FILE=s3-key")
	story.Stdout = t.Output()
	story.Stderr = story.Stdout
	story.WaitDelay = time.Second
	if err := story.Run(); err != nil {
		t.Error(err)
	}

	if after := c.account.List(); !slices.Equal(after, before) {
		t.Errorf("the account has\n%s\nwant\n%s", strings.Join(after, "\n"), strings.Join(before, "\n"))
	}
}

func TestCloudOnAWS(t *testing.T) { tellStory(t, "aws") }

func TestCloudOnHetzner(t *testing.T) { tellStory(t, "hetzner") }
