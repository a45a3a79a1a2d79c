//go:build !race

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/lab/cloudtest"
)

// mockHost names the mocks in URLs. No test connects to it: the SDKs' transport calls the mock's handler.
const mockHost = "127.0.0.1:1"

var providers = []string{cloud.AWS, cloud.Hetzner}

// setEnvironment replaces all of the developer's variables for the clouds.
func setEnvironment(t *testing.T, variables []string) {
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") || strings.HasPrefix(name, "HCLOUD_") {
			t.Setenv(name, "")
		}
	}

	for _, pair := range variables {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
}

// world is an account with models of its servers and swarms, and of the user's computer. It lives in a bubble.
type world struct {
	t        *testing.T
	provider string
	account  cloudtest.Account

	hosts         []*host
	peak          int // the most servers that have existed at once
	mayLoseAll    bool
	routes        map[string]*host
	isRouteBroken bool              // a floating IP leads nowhere, whatever the provider says
	recorded      map[*swarm]string // the address that each swarm knows

	knownHosts map[string][]string
	contexts   map[string]*host
	output     bytes.Buffer
}

// inWorld runs a test in a new world, in which the account also has the swarm "prod2".
func inWorld(t *testing.T, provider string, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, provider: provider, recorded: map[*swarm]string{}}
		w.routes, w.knownHosts, w.contexts = map[string]*host{}, map[string][]string{}, map[string]*host{}
		w.account = cloudtest.NewHetzner(w)
		if provider == cloud.AWS {
			w.account = cloudtest.NewAWS(w, "balancer.example.test")
		}

		defer func() {
			if t.Failed() {
				t.Logf("The commands printed:\n%s\nThe account has:\n%s",
					&w.output, strings.Join(w.account.List(), "\n"))
			}
		}()

		setEnvironment(t, w.account.Environment("http://"+mockHost))
		other := create(1, 0)
		other.name, other.user = "prod2", "a colleague"
		w.must(other)
		w.output.Reset()

		foreign := w.account.List()
		test(w)
		for _, line := range foreign {
			if !slices.Contains(w.account.List(), line) {
				t.Errorf("this was changed: %s", line)
			}
		}
	})
}

// settle lets the account finish what it has begun.
func (w *world) settle() {
	for range 6 {
		time.Sleep(hookTime)
		w.account.List()
	}
}

// idle gives the provider the time to act by itself.
func (w *world) idle() {
	for range 10 {
		time.Sleep(time.Minute)
		w.account.List()
	}
}

var errLost = errors.New("connection reset")

// fault makes one call fail after it has taken effect. The zero value makes none fail.
type fault struct {
	at          int
	kills       bool // the client dies with it
	countsReads bool

	calls int
	kill  func()
}

func (f *fault) hasStruck() bool { return f.at > 0 && f.calls >= f.at }

func (f *fault) around(isWrite bool, call func() error) error {
	if f.kills && f.hasStruck() {
		return context.Canceled
	}

	err := call()
	if !isWrite && !f.countsReads {
		return err
	}

	f.calls++
	if f.calls != f.at {
		return err
	}
	if f.kills {
		f.kill()
	}
	return errLost
}

// transport passes requests to the mock.
type transport struct {
	account cloudtest.Account
	fault   *fault
}

var readingAction = regexp.MustCompile(`(^|Action=|\.)(Describe|Get)[A-Z]`)

func (tr transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != mockHost {
		return nil, fmt.Errorf("%s is not the mock", r.URL)
	}

	var body []byte
	if r.Body != nil {
		defer r.Body.Close()
		body, _ = io.ReadAll(r.Body) // from memory
	}

	action := r.Header.Get("X-Amz-Target") + string(body[:min(len(body), 40)])
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead || readingAction.MatchString(action)

	served, response := r.Clone(r.Context()), httptest.NewRecorder()
	served.Body = io.NopCloser(bytes.NewReader(body))
	err := tr.fault.around(!isRead, func() error {
		tr.account.ServeHTTP(response, served)
		return nil
	})
	if err != nil {
		return nil, err
	}

	result := response.Result()
	result.Request = r
	return result, nil
}

// command is a call of `shoal cloud`.
type command struct {
	name, user                   string
	restores, allowsProtected    bool
	allowsData, dryRun, declines bool
	do                           func(context.Context, *cloud.Operator) error
}

func (c command) allowingData() command {
	c.allowsData = true
	return c
}

func (c command) allowingAll() command {
	c.allowsData, c.allowsProtected = true, true
	return c
}

func (c command) by(user string) command {
	c.user = user
	return c
}

func newCommand(do func(context.Context, *cloud.Operator) error) command {
	return command{name: "prod", user: "the user", do: do}
}

func order(o cloud.Order, serverType string) command {
	c := newCommand(func(ctx context.Context, op *cloud.Operator) error { return op.Create(ctx, o, serverType) })
	c.restores = o.Purpose != ""
	return c
}

func size(managers, workers int) cloud.Size {
	return cloud.Size{cloud.Manager: managers, cloud.Worker: workers}
}

func create(managers, workers int) command {
	return order(cloud.Order{Size: size(managers, workers)}, "")
}

func scale(wanted cloud.Size, serverType string) command {
	return newCommand(func(ctx context.Context, o *cloud.Operator) error { return o.Scale(ctx, wanted, serverType) })
}

func replace(serverType string, names ...string) command {
	return newCommand(func(ctx context.Context, o *cloud.Operator) error { return o.Replace(ctx, names, serverType) })
}

func remove() command {
	return newCommand(func(ctx context.Context, o *cloud.Operator) error { return o.Remove(ctx) })
}

func (w *world) open(f *fault) cloud.Opener {
	return func(ctx context.Context, account cloud.Account) (cloud.Provider, error) {
		return openProvider(ctx, account, &http.Client{Transport: transport{w.account, f}}, cloud.DefaultPause)
	}
}

// run runs a command as the client does, with the provider behind two pipes.
func (w *world) run(c command, f *fault) (cloud.Report, error) {
	ctx, kill := context.WithCancel(w.t.Context())
	defer kill()
	f.kill = kill

	requests, in := io.Pipe()
	out, responses := io.Pipe()
	served := make(chan struct{})
	context.AfterFunc(ctx, func() { in.Close() })
	go func() {
		responses.CloseWithError(cloud.Serve(w.t.Context(), requests, responses, w.open(f)))
		close(served)
	}()
	defer func() {
		in.Close()
		out.Close() // these pipes have no buffer, and the last response's line end may be unread
		<-served
	}()

	provider, err := cloud.OpenRemote(in, out, cloud.Account{Provider: w.provider})
	if err != nil {
		return cloud.Report{}, err
	}

	screen := &screen{world: w, lastLine: time.Now()}
	o := &cloud.Operator{
		Name:     c.name,
		Provider: provider,
		Swarm: &session{
			world:    w,
			name:     c.name,
			key:      makeKey(c.user),
			restores: c.restores,
			fault:    f,
		},
		Out:             screen,
		DryRun:          c.dryRun,
		AllowsData:      c.allowsData,
		AllowsProtected: c.allowsProtected,
		IsCurrent:       true,
		SSHKey:          makeKey(c.user),
		MaxPause:        cloud.DefaultPause,
		Confirm: func(context.Context, string, string) error {
			return map[bool]error{true: errors.New("not confirmed")}[c.declines]
		},
	}
	err = c.do(ctx, o)
	fmt.Fprintf(screen, "=> %v\n\n", err)
	return o.Report(), err
}

// screen fails the test if a command prints nothing for too long.
type screen struct {
	*world
	lastLine time.Time
}

func (s *screen) Write(p []byte) (int, error) {
	if silence := time.Since(s.lastLine); silence > 30*time.Second {
		s.t.Errorf("the command was silent for %s before %q", silence, p)
	}

	s.lastLine = time.Now()
	return s.output.Write(p)
}

func (w *world) must(c command) cloud.Report {
	w.t.Helper()
	report, err := w.run(c, &fault{})
	if err != nil {
		w.t.Fatal(err)
	}
	return report
}

func (w *world) list() cloud.Report {
	w.t.Helper()
	return w.must(newCommand(func(ctx context.Context, o *cloud.Operator) error { return o.List(ctx) }))
}

// nameOf returns the name of the server of one of the hosts of "prod".
func (w *world) nameOf(h *host) string {
	members := w.list().Members
	isIt := func(m cloud.Member) bool { return m.Server != nil && m.Server.Address == h.address() }
	return members[slices.IndexFunc(members, isIt)].Server.Name
}

// own returns the hosts of "prod" that have not been stopped, the managers first.
func (w *world) own() []*host {
	hosts := w.listKept()[1:]
	slices.SortStableFunc(hosts, func(a, b *host) int { return cmp.Compare(a.node.Role, b.node.Role) })
	return hosts
}
