package cluster_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// writeLoad runs clients that write through all managers concurrently, and records which writes were acknowledged. A
// write that fails without a clear refusal may or may not have been applied.
type writeLoad struct {
	apis []*apiClient // one per manager

	mu         sync.Mutex
	acked      map[string]string   // IDs of acknowledged configs, by name
	unknown    map[string]bool     // configs with an unknown outcome
	counters   map[string]*counter // by service name
	violations []string
	ops        int
	lastAck    time.Time
	maxAckGap  time.Duration // longest time between two acknowledgements
}

// counter tracks a service whose label "n" is incremented by each update.
type counter struct {
	id                string
	exclusive         bool // updated by a single client, sequentially
	floor             int  // last acknowledged value; an exclusive counter must never read lower
	acked, unknown    int
	refused, conflict int
}

// requestTimeout limits one request. It exceeds every delay that the swarm guarantees.
const requestTimeout = 5 * time.Second

// apiClient calls the Engine API of one manager.
type apiClient struct {
	name string
	http http.Client
}

func newAPIClient(name, socket string) *apiClient {
	return &apiClient{name, http.Client{Timeout: requestTimeout, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}}
}

// refusal is an error response that guarantees nothing was changed.
type refusal struct {
	status int
	text   string
}

func (r *refusal) Error() string { return fmt.Sprintf("%d: %s", r.status, r.text) }

// do sends a request. After any error other than a *refusal, the outcome is unknown.
func (a *apiClient) do(ctx context.Context, method, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}

	req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}

	req.Header.Set("Content-Type", "application/json")
	resp, err := a.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}

	switch {
	case resp.StatusCode >= 400 && resp.StatusCode < 500:
		return &refusal{resp.StatusCode, string(data)}
	case resp.StatusCode >= 500:
		text := string(data)
		if strings.Contains(text, "out of sequence") {
			return &refusal{resp.StatusCode, text}
		}

		return fmt.Errorf("%d: %s", resp.StatusCode, text)
	case out == nil:
		return nil
	}

	return json.Unmarshal(data, out)
}

func newWriteLoad(tl *e2e.TestLab, managers int) *writeLoad {
	l := &writeLoad{
		acked:    map[string]string{},
		unknown:  map[string]bool{},
		counters: map[string]*counter{},
		lastAck:  time.Now(),
	}
	for n := 1; n <= managers; n++ {
		l.apis = append(l.apis, newAPIClient(tl.Host(n).Name, tl.Host(n).Socket))
	}

	return l
}

// start runs clients, spread over the managers, until ctx is canceled. The returned function waits for them.
func (l *writeLoad) start(ctx context.Context, t *testing.T, clients int) (wait func()) {
	t.Helper()
	l.createCounter(t, "shared")
	for c := range clients {
		own := fmt.Sprintf("own%d", c)
		l.createCounter(t, own)
		l.counters[own].exclusive = true
	}

	var wg sync.WaitGroup
	for c := range clients {
		own := fmt.Sprintf("own%d", c)
		wg.Go(func() {
			a, other := l.apis[c%len(l.apis)], l.apis[(c+1)%len(l.apis)]
			pause := time.NewTicker(20 * time.Millisecond)
			defer pause.Stop()
			for i := 0; ctx.Err() == nil; i++ {
				l.createConfig(ctx, a, other, fmt.Sprintf("c%d-%d", c, i))
				l.increment(ctx, a, own)
				if i%4 == c%4 {
					l.increment(ctx, other, "shared")
				}

				select {
				case <-pause.C:
				case <-ctx.Done():
				}
			}
		})
	}

	return wg.Wait
}

type spec struct {
	Name         string
	Labels       map[string]string
	TaskTemplate map[string]any `json:",omitempty"`
	Mode         map[string]any `json:",omitempty"`
}

type object struct {
	ID      string
	Version struct{ Index uint64 }
	Spec    spec
}

func (l *writeLoad) createCounter(t *testing.T, name string) {
	t.Helper()
	s := spec{
		Name:         name,
		Labels:       map[string]string{"n": "0"},
		Mode:         map[string]any{"Replicated": map[string]any{"Replicas": 0}},
		TaskTemplate: map[string]any{"ContainerSpec": map[string]any{"Image": "hello:1"}},
	}
	var created object
	if err := l.apis[0].do(t.Context(), http.MethodPost, "/services/create", s, &created); err != nil {
		t.Fatal(err)
	}

	l.counters[name] = &counter{id: created.ID}
}

// createConfig creates a uniquely named config and reads it back through another manager.
func (l *writeLoad) createConfig(ctx context.Context, a, other *apiClient, name string) {
	var created object
	data := base64.StdEncoding.EncodeToString([]byte(name))
	err := a.do(ctx, http.MethodPost, "/configs/create", map[string]any{"Name": name, "Data": data}, &created)
	if err != nil {
		var refused *refusal
		l.record(func() {
			if !errors.As(err, &refused) {
				l.unknown[name] = true
			} else { // a valid config with a unique name must not be refused
				l.violations = append(l.violations, fmt.Sprintf("creating %s through %s, once: %v", name, a.name, err))
			}
		}, false)
		return
	}

	l.record(func() { l.acked[name] = created.ID }, true)
	var read object
	err = other.do(ctx, http.MethodGet, "/configs/"+created.ID, nil, &read)
	var refused *refusal
	if errors.As(err, &refused) || err == nil && read.Spec.Name != name {
		l.record(func() {
			l.violations = append(l.violations, fmt.Sprintf("%s was acknowledged by %s, and %s reads %q, %v",
				name, a.name, other.name, read.Spec.Name, err))
		}, false)
	}
}

// increment adds one to a counter with a versioned update, which fails on a concurrent change.
func (l *writeLoad) increment(ctx context.Context, a *apiClient, name string) {
	c := l.counters[name]
	var s object
	if err := a.do(ctx, http.MethodGet, "/services/"+c.id, nil, &s); err != nil {
		return
	}

	var n int
	if _, err := fmt.Sscan(s.Spec.Labels["n"], &n); err != nil {
		return
	}

	if c.exclusive && n < c.floor {
		l.record(func() {
			l.violations = append(l.violations,
				fmt.Sprintf("%s: %s counts %d at version %d through %s, after %d was acknowledged",
					time.Now().Format(time.TimeOnly+".000"), name, n, s.Version.Index, a.name, c.floor))
		}, false)
	}

	s.Spec.Labels["n"] = fmt.Sprint(n + 1)
	err := a.do(ctx, http.MethodPost, fmt.Sprintf("/services/%s/update?version=%d", c.id, s.Version.Index), s.Spec, nil)
	var refused *refusal
	l.record(func() {
		switch {
		case err == nil:
			c.acked++
			c.floor = n + 1
		case !errors.As(err, &refused):
			c.unknown++
		case strings.Contains(refused.text, "out of sequence"):
			c.conflict++
		default:
			c.refused++
			l.violations = append(l.violations, fmt.Sprintf("raising %s through %s: %v", name, a.name, err))
		}
	}, err == nil)
}

// record calls entry with l.mu held, and counts an acknowledged write if acked is set.
func (l *writeLoad) record(entry func(), acked bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	entry()
	if acked {
		now := time.Now()
		l.ops++
		l.maxAckGap = max(l.maxAckGap, now.Sub(l.lastAck))
		l.lastAck = now
	}
}

// acknowledged returns the number of acknowledged writes.
func (l *writeLoad) acknowledged() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ops
}

// consistent reports whether no violation has been seen so far.
func (l *writeLoad) consistent() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.violations) == 0
}

// audit compares the recorded outcomes with a manager's state and returns all violations. The clients must have
// stopped.
func (l *writeLoad) audit(configs, services []object) []string {
	violations := slices.Clone(l.violations)
	report := func(format string, args ...any) { violations = append(violations, fmt.Sprintf(format, args...)) }
	found := map[string]int{}
	for _, c := range configs {
		name := c.Spec.Name
		found[name]++
		switch id := l.acked[name]; {
		case id != "" && id != c.ID:
			report("%s was acknowledged as %s and is %s", name, id, c.ID)
		case id == "" && !l.unknown[name]:
			report("nobody made %s", name)
		case found[name] > 1:
			report("%s is there %d times", name, found[name])
		}
	}

	for _, name := range slices.Sorted(maps.Keys(l.acked)) {
		if found[name] == 0 {
			report("%s was acknowledged and is lost", name)
		}
	}

	for _, s := range services {
		c := l.counters[s.Spec.Name]
		if c == nil {
			continue
		}

		var n int
		if _, err := fmt.Sscan(s.Spec.Labels["n"], &n); err != nil || n < c.acked || n > c.acked+c.unknown {
			report("service %s counts %d after %d acknowledged updates and %d of which it is not known",
				s.Spec.Name, n, c.acked, c.unknown)
		}
	}

	return violations
}

func (l *writeLoad) summary() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	unknown, conflict := len(l.unknown), 0
	for _, c := range l.counters {
		unknown += c.unknown
		conflict += c.conflict
	}

	return fmt.Sprintf("%d writes acknowledged, %d of unknown outcome, %d refused as out of sequence; longest time without an acknowledgement %s",
		l.ops, unknown, conflict, l.maxAckGap.Round(10*time.Millisecond))
}

func TestAuditFindsWhatIsLostAndWhatIsDoubled(t *testing.T) {
	config := func(id, name string) object { return object{ID: id, Spec: spec{Name: name}} }
	service := func(n string) object { return object{Spec: spec{Name: "s", Labels: map[string]string{"n": n}}} }
	l := &writeLoad{
		acked: map[string]string{"a": "1", "b": "2"}, unknown: map[string]bool{"u": true},
		counters: map[string]*counter{"s": {acked: 5, unknown: 2}},
	}
	cases := map[string]struct {
		configs []object
		n       string
		want    string
	}{
		"all is there":         {[]object{config("1", "a"), config("2", "b")}, "5", ""},
		"the unknown one, too": {[]object{config("1", "a"), config("2", "b"), config("3", "u")}, "7", ""},
		"one is lost":          {[]object{config("1", "a")}, "5", "b was acknowledged and is lost"},
		"one is doubled": {[]object{config("1", "a"), config("2", "b"), config("4", "u"), config("5", "u")},
			"5", "u is there 2 times"},
		"another has its name": {[]object{config("9", "a"), config("2", "b")},
			"5", "a was acknowledged as 1 and is 9"},
		"nobody made it": {[]object{config("1", "a"), config("2", "b"), config("7", "x")},
			"5", "nobody made x"},
		"an update is lost": {[]object{config("1", "a"), config("2", "b")}, "4", "counts 4 after 5 acknowledged"},
		"an update came twice": {[]object{config("1", "a"), config("2", "b")}, "8",
			"counts 8 after 5 acknowledged updates and 2"},
		"a counter that is gone": {[]object{config("1", "a"), config("2", "b")}, "", "counts 0 after 5"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			got := strings.Join(l.audit(c.configs, []object{service(c.n)}), "\n")
			if c.want == "" && got != "" || !strings.Contains(got, c.want) {
				t.Errorf("it says %q", got)
			}
		})
	}
}
