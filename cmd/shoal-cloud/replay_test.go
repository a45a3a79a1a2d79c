//go:build !race

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/cmd/shoal-cloud/internal/recording"
	"shoal.dev/shoal/lab/cloudtest"
)

// TestReplay makes the calls of a recording again, on a mock, and names each call that the mock answers differently.
// make cloud-replay runs it.
//
// It compares each call's result, each command's last view of the servers, and the kinds of request and response in the
// whole run. It does not compare IDs, prices, pages, throttling or durations, and does not repeat what the servers or a
// person did to the account.
func TestReplay(t *testing.T) {
	path := os.Getenv("SHOAL_CLOUD_REPLAY")
	if path == "" {
		t.Skip("SHOAL_CLOUD_REPLAY names no recording")
	}

	for _, difference := range replayFile(t, path) {
		t.Error(difference)
	}
}

// recordedCall is a call of the provider with all that a recording has of it.
type recordedCall struct {
	recording.Call
	line              int
	provider, session string
	began, ended      time.Time
	exchanges         []recording.Exchange
	result            *recording.Result // nil if the call was interrupted
}

func (c *recordedCall) String() string {
	return fmt.Sprintf("line %d, %s(%s)", c.line, c.Method, strings.TrimSpace(c.Name+" "+strings.Join(c.Servers, " ")))
}

func (c *recordedCall) hasLostResponse() bool {
	return len(c.exchanges) > 0 && c.exchanges[len(c.exchanges)-1].Status == 0
}

func readRecording(t *testing.T, path string) (calls []*recordedCall) {
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	latest := map[string]*recordedCall{} // by session
	for i, line := range strings.Split(strings.TrimSpace(string(content)), "\n") {
		var e recording.Entry
		err := json.Unmarshal([]byte(line), &e)
		isOpen := latest[e.Session] != nil || (e.Call != nil && e.Call.Method == "Open")
		if err != nil || !isOpen || (i > 0 && e.Provider != calls[0].provider) {
			t.Fatalf("%s:%d is not from a recording of one provider (%v)", path, i+1, err)
		}

		c := latest[e.Session]
		switch {
		case e.Call != nil:
			c = &recordedCall{Call: *e.Call, line: i + 1, began: e.Time}
			c.provider, c.session = e.Provider, e.Session
			calls, latest[e.Session] = append(calls, c), c
		case e.Exchange != nil:
			c.exchanges = append(c.exchanges, *e.Exchange)
		case e.Result != nil && e.Result.HasFailed && c.hasLostResponse():
			// The network has failed the call, which says nothing about the cloud.
		default:
			c.result = e.Result
		}
		c.ended = e.Time
	}
	return calls
}

// replayFile returns the differences between a recording and the mock.
//
// It replays the provider's calls rather than the requests. The provider then uses the mock's IDs and pages, and polls
// for as long as the mock takes. That yields a second recording, with the same calls.
func replayFile(t *testing.T, path string) []string {
	recorded, mockPath := readRecording(t, path), filepath.Join(t.TempDir(), "mock.jsonl")
	var stop []string
	inWorld(t, recorded[0].provider, func(w *world) {
		r := newReplayer(w)
		w.t.Setenv(recording.Env, mockPath)
		for i, c := range recorded {
			time.Sleep(c.began.Sub(recorded[max(i-1, 0)].ended))
			synctest.Wait()
			if err := r.repeat(c); err != nil {
				stop = []string{fmt.Sprintf("%s: the replay ends here: %v", c, err)}
				return
			}
		}
	})

	mocked := readRecording(t, mockPath)
	t.Logf("replayed %d of %d calls", len(mocked), len(recorded))
	return append(compareRecordings(recorded[:len(mocked)], mocked), stop...)
}

// replayer translates a recording's servers, types and locations into the mock's.
type replayer struct {
	*world
	observer cloud.Provider // is not recorded
	sessions map[string]cloud.Provider
	// listed holds the servers of each swarm's latest recorded inventory, and twins the mock's server for each name.
	listed map[string]map[cloud.Role][]string
	twins  map[string]cloud.Server
	types  map[string]string

	// changesLeft is how many more changes a call may make before interrupt ends it. It is negative for no limit.
	changesLeft int
	interrupt   context.CancelFunc
}

func newReplayer(w *world) *replayer {
	observer, err := w.open(&fault{})(w.t.Context(), cloud.Account{Provider: w.provider})
	if err != nil {
		w.t.Fatal(err)
	}

	w.mayLoseAll = true // no swarm is modelled
	return &replayer{
		world:    w,
		observer: observer,
		sessions: map[string]cloud.Provider{},
		listed:   map[string]map[cloud.Role][]string{},
		twins:    map[string]cloud.Server{},
		types:    map[string]string{},
	}
}

var readingOperation = regexp.MustCompile(`(^|:)(GET|HEAD|Get|Describe|List)`)

// RoundTrip interrupts a call where the recorded client was killed.
func (r *replayer) RoundTrip(request *http.Request) (*http.Response, error) {
	exchange, err := recording.DescribeRequest(r.provider, request)
	if err != nil {
		return nil, err
	}
	if r.changesLeft == 0 {
		r.interrupt()
		return nil, context.Canceled
	}

	response, err := transport{r.account, &fault{}}.RoundTrip(request)
	if err == nil && isChange(exchange.Operation, response.StatusCode) {
		r.changesLeft--
	}
	return response, err
}

// isChange assumes that a request without a response has taken effect.
func isChange(operation string, status int) bool {
	return !readingOperation.MatchString(operation) && status < http.StatusMultipleChoices
}

// repeat fails only if it cannot make the call. The call's own result is in the mock's recording.
func (r *replayer) repeat(c *recordedCall) error {
	ctx, cancel := context.WithCancel(r.t.Context())
	defer cancel()

	r.changesLeft, r.interrupt = -1, cancel
	if c.result == nil {
		isIdle := func(e recording.Exchange) bool { return !isChange(e.Operation, e.Status) }
		r.changesLeft = len(slices.DeleteFunc(slices.Clone(c.exchanges), isIdle))
	} else if c.Method == "Inspect" && !c.result.HasFailed {
		r.listed[c.Name] = c.result.Servers
	}

	var servers []cloud.Server
	for _, name := range append(slices.Clone(c.Servers), strings.Fields(c.Order.Replaces)...) {
		twin, err := r.findTwin(ctx, name)
		if err != nil {
			return err
		}
		servers = append(servers, twin)
	}
	return r.invoke(ctx, c, servers)
}

func (r *replayer) invoke(ctx context.Context, c *recordedCall, servers []cloud.Server) error {
	switch p := r.sessions[c.session]; c.Method {
	case "Open":
		client := &http.Client{Transport: r}
		r.sessions[c.session], _ = openProvider(ctx, cloud.Account{Provider: r.provider}, client, cloud.DefaultPause)
	case "ListSwarms":
		_, _ = p.ListSwarms(ctx)
	case "Inspect":
		if inv, err := p.Inspect(ctx, c.Name); err == nil {
			r.pairServers(c.Name, inv)
		}
	case "Quote":
		_, _ = p.Quote(ctx, r.translateOrder(c.Order))
	case "Provide":
		_ = p.Provide(ctx, r.translateOrder(c.Order))
	case "FetchHostKeys":
		_, _ = p.FetchHostKeys(ctx, servers[0])
	case "SetLabel":
		key, value := c.Label[0], c.Label[1]
		if key == cloud.LabelReplaces {
			value = r.twins[value].Name
		}
		_ = p.SetLabel(ctx, servers[0], key, value)
	case "AssignAddress":
		_ = p.AssignAddress(ctx, c.Name, servers[0])
	case "SteerTraffic":
		_ = p.SteerTraffic(ctx, c.Name, servers, c.IsOn)
	case "Safeguard":
		_ = p.Safeguard(ctx, c.Name, c.IsOn)
	case "SetKeys":
		var keys []string
		for _, digest := range c.Keys {
			keys = append(keys, makeKey(digest))
		}
		_ = p.SetKeys(ctx, c.Name, keys)
	case "Abandon":
		_ = p.Abandon(ctx, c.Name)
	case "DeleteServer":
		_ = p.DeleteServer(ctx, c.Name, servers[0])
	case "RecordSize":
		_ = p.RecordSize(ctx, c.Name, c.Size)
	case "Remove":
		_ = p.Remove(ctx, c.Name)
	default:
		return fmt.Errorf("unknown method %q", c.Method)
	}
	return nil
}

// pairServers gives each recorded server without a live twin the mock's oldest unpaired server in the same role.
func (r *replayer) pairServers(swarm string, inv cloud.Inventory) {
	for role, names := range r.listed[swarm] {
		free := slices.DeleteFunc(inv.Live(), func(s cloud.Server) bool { return s.Role != role })
		var single []string
		for _, name := range names {
			if i := slices.IndexFunc(free, func(s cloud.Server) bool { return s.ID == r.twins[name].ID }); i >= 0 {
				r.twins[name] = free[i]
				free = slices.Delete(free, i, i+1)
			} else {
				single = append(single, name)
			}
		}

		for i := range min(len(single), len(free)) {
			r.twins[single[i]] = free[i]
		}
	}
}

// findTwin gives the mock time if it does not list the server yet.
func (r *replayer) findTwin(ctx context.Context, name string) (cloud.Server, error) {
	err := cloud.Await(ctx, time.Minute, time.Hour, "the mock to have a server like "+name, func() (bool, error) {
		if r.twins[name].ID != "" {
			return true, nil
		}

		for _, swarm := range slices.Sorted(maps.Keys(r.listed)) {
			inv, err := r.observer.Inspect(ctx, swarm)
			if err != nil {
				return false, err
			}
			r.pairServers(swarm, inv)
		}
		return false, nil
	})
	return r.twins[name], err
}

func (r *replayer) translateOrder(o cloud.Order) cloud.Order {
	o.Replaces, o.Types = r.twins[o.Replaces].Name, maps.Clone(o.Types)
	if o.SSHKey != "" {
		o.SSHKey = makeKey(o.SSHKey)
	}
	if o.Location != "" {
		o.Location = cloudtest.RecommendedLocation
		if r.provider == cloud.AWS {
			o.Location = cloudtest.Region
		}
	}

	// The story has two types. It matters only that they differ.
	for _, role := range cloud.Roles {
		name := o.Types[role]
		if name == "" {
			continue
		}
		if r.types[name] == "" {
			r.types[name] = []string{cloudtest.Small, cloudtest.Large}[len(r.types)%2]
		}
		o.Types[role] = r.types[name]
	}
	return o
}
