package anywhere

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// Events that arrive out of order within the reorder window are sorted.
func TestEventsAreInTheOrderOfTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &eventWatcher{incoming: make(chan events.Message)}
		done := make(chan struct{})
		began := time.Now()
		go func() {
			defer close(done)
			for _, x := range []struct {
				after time.Duration
				nano  int64
			}{{0, 3}, {0, 1}, {reorderWindow / 2, 2}, {2 * reorderWindow, 5}, {reorderWindow / 5, 4}} {
				time.Sleep(x.after)
				w.incoming <- events.Message{TimeNano: x.nano}
			}
		}()
		var got []int64
		if err := w.mergeEvents(t.Context(), done, func(e events.Message) error {
			if e.TimeNano < 4 && time.Since(began) > 2*reorderWindow {
				t.Errorf("event %d waited for %s", e.TimeNano, time.Since(began))
			}

			got = append(got, e.TimeNano)
			return nil
		}); err != nil {
			t.Fatal(err)
		}

		if d := cmp.Diff([]int64{1, 2, 3, 4, 5}, got); d != "" {
			t.Error(d)
		}

		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(errors.New("lost"))
		if err := w.mergeEvents(ctx, nil, nil); err == nil || err.Error() != "lost" {
			t.Errorf("connection closed with %v", err)
		}
	})
}

// With --until, events are sorted even if a node is slow to respond.
func TestAListOfEventsIsInTheOrderOfTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &eventWatcher{incoming: make(chan events.Message), opts: client.EventsListOptions{Until: "1"}}
		done := make(chan struct{})
		go func() {
			defer close(done)
			w.incoming <- events.Message{TimeNano: 2}
			time.Sleep(4 * time.Second)
			w.incoming <- events.Message{TimeNano: 1}
		}()
		var got []int64
		err := w.mergeEvents(t.Context(), done, func(e events.Message) error {
			got = append(got, e.TimeNano)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}

		if d := cmp.Diff([]int64{1, 2}, got); d != "" {
			t.Error(d)
		}
	})
}

func TestBuildReport(t *testing.T) {
	n1, n2 := member{id: "1", name: "node1", memory: 100}, member{id: "2", name: "node2"}
	at := time.Unix(1000, 0)
	newSample := func(n member, service string, seconds int, cpu time.Duration) sample {
		s := sample{
			node: n,
			at:   at.Add(time.Duration(seconds) * time.Second),
			cpu:  uint64(cpu),
			usage: resourceUsage{
				Memory:   10,
				Limit:    50,
				Received: 3,
				Sent:     4,
			},
		}
		if service != "" {
			s.labels = map[string]string{labelService: service, labelTaskName: service + ".1.x"}
		}

		return s
	}
	before := map[string]sample{"a": newSample(n1, "web", 0, time.Second), "b": newSample(n1, "", 0, 0)}
	now := map[string]sample{
		"a":   newSample(n1, "web", 2, 2*time.Second),
		"b":   newSample(n1, "", 1, 2*time.Second),
		"new": newSample(n2, "db", 1, time.Hour),
	}
	got := buildReport([]member{n1, n2, {id: "3", name: "node3", downState: "down"}}, before, now)
	want := usageReport{
		Nodes: []resourceUsage{{
			Name:       "node1",
			Containers: 2,
			CPU:        250,
			Memory:     20,
			Limit:      100,
			Received:   6,
			Sent:       8,
		}, {
			Name:       "node2",
			Containers: 1,
			Memory:     10,
			Received:   3,
			Sent:       4,
		}},
		Services: []resourceUsage{{
			Name:       "db",
			Containers: 1,
			Memory:     10,
			Received:   3,
			Sent:       4,
		}, {
			Name:       "web",
			Containers: 1,
			CPU:        50,
			Memory:     10,
			Received:   3,
			Sent:       4,
		}},
		Tasks: []resourceUsage{
			{
				Name:       "web.1.x",
				Node:       "node1",
				Containers: 1,
				CPU:        50,
				Memory:     10,
				Limit:      50,
				Received:   3,
				Sent:       4,
			},
			{
				Name:       "db.1.x",
				Node:       "node2",
				Containers: 1,
				Memory:     10,
				Limit:      50,
				Received:   3,
				Sent:       4,
			},
		},
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}

	var out strings.Builder
	got.write(&out)
	text := strings.Join(strings.Fields(out.String()), " ")
	if !strings.Contains(text, "TASK NODE CPU %") || !strings.Contains(text, "web.1.x node1 50.00% 10B / 50B 3B / 4B") {
		t.Errorf("the table:\n%s", out.String())
	}
}

func TestTaskIDPattern(t *testing.T) {
	for id, want := range map[string]bool{
		"xvhhlaskfmnr": true, "0123456789ab": false, "web.1": false, strings.Repeat("z",
			25): true, "Zz0123456789": false,
	} {
		if got := taskIDPattern.MatchString(id); got != want {
			t.Errorf("%s: %v", id, got)
		}
	}
}

// nodeEventClient sends one node event to a subscriber of such events, and counts the requests for the node list.
type nodeEventClient struct {
	client.APIClient
	lists int
}

func (c *nodeEventClient) NodeList(context.Context, client.NodeListOptions) (client.NodeListResult, error) {
	c.lists++
	return client.NodeListResult{Items: []swarm.Node{}}, nil
}

func (*nodeEventClient) Events(_ context.Context, o client.EventsListOptions) client.EventsResult {
	messages, errs := make(chan events.Message), make(chan error)
	go func() {
		defer close(errs)
		if o.Filters["type"]["node"] {
			messages <- events.Message{Type: events.NodeEventType}
		}
	}()
	return client.EventsResult{Messages: messages, Err: errs}
}

func TestFilterDoesNotHideNewNodes(t *testing.T) {
	api := &nodeEventClient{}
	w := &eventWatcher{api: api, opts: client.EventsListOptions{Filters: make(client.Filters).Add("type", "container")}}
	err := w.followNodes(t.Context())
	w.wg.Wait()
	if err != nil || api.lists != 2 {
		t.Errorf("listed the nodes %d times, want 2; error %v", api.lists, err)
	}
}
