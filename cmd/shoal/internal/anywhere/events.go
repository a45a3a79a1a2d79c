package anywhere

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"text/template"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/formatter"
	"github.com/docker/cli/opts"
	"github.com/docker/cli/templates"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// reorderWindow is how long an event is held back for earlier events from other nodes.
	reorderWindow = 250 * time.Millisecond
	// listReorderWindow replaces reorderWindow with --until, where order matters more than latency.
	listReorderWindow = 5 * time.Second
	// retryInterval is the delay before reconnecting to a node.
	retryInterval = time.Second
	// attributeNode is the event attribute that names the node of origin.
	attributeNode = "node"
	// eventTimeFormat is RFC 3339 with nine fractional digits, as docker/cli prints it.
	eventTimeFormat = "2006-01-02T15:04:05.000000000Z07:00"
)

// extendEvents adds --swarm to `events`.
func extendEvents(c *cobra.Command, dockerCLI command.Cli) {
	run := c.RunE
	all := c.Flags().Bool("swarm", false, "Show the events of all nodes of the swarm")
	c.RunE = func(c *cobra.Command, args []string) error {
		if !*all {
			return run(c, args)
		}
		return showEvents(c, dockerCLI)
	}
}

func showEvents(c *cobra.Command, dockerCLI command.Cli) error {
	flags := c.Flags()
	format, _ := flags.GetString("format")
	tmpl, err := eventTemplate(format)
	if err != nil {
		return cli.StatusError{StatusCode: 64, Status: "Error parsing format: " + err.Error()}
	}

	var o client.EventsListOptions
	o.Since, _ = flags.GetString("since")
	o.Until, _ = flags.GetString("until")
	if f, ok := flags.Lookup("filter").Value.(*opts.FilterOpt); ok {
		o.Filters = f.Value()
	}

	info, err := dockerCLI.Client().Info(c.Context(), client.InfoOptions{})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancelCause(c.Context())
	defer cancel(nil)

	w := &eventWatcher{
		api:       dockerCLI.Client(),
		stderr:    dockerCLI.Err(),
		opts:      o,
		selfID:    info.Info.Swarm.NodeID,
		fail:      cancel,
		incoming:  make(chan events.Message),
		following: map[string]context.CancelFunc{},
	}
	if err := w.followNodes(ctx); err != nil {
		return err
	}

	done := make(chan struct{})
	go func() {
		w.wg.Wait()
		close(done)
	}()

	return w.mergeEvents(ctx, done, func(e events.Message) error { return printEvent(dockerCLI.Out(), e, tmpl) })
}

// eventWatcher follows the events of all nodes. Every manager emits the swarm-scoped events, so they are taken only
// from the manager that the client is connected to.
type eventWatcher struct {
	api      client.APIClient
	stderr   io.Writer
	opts     client.EventsListOptions
	selfID   string // ID of the manager that the client is connected to
	fail     context.CancelCauseFunc
	incoming chan events.Message
	wg       sync.WaitGroup // counts the goroutines that read events

	mu        sync.Mutex
	following map[string]context.CancelFunc // by node ID
}

// followNodes starts following the current nodes and any that join later. It has its own subscription to node
// events, because the user's filters may exclude them.
func (w *eventWatcher) followNodes(ctx context.Context) error {
	filters := make(client.Filters).Add("type", string(events.NodeEventType))
	changes := w.api.Events(ctx, client.EventsListOptions{Until: w.opts.Until, Filters: filters})
	if err := w.refreshNodes(ctx, true); err != nil {
		return err
	}

	w.wg.Go(func() {
		for {
			select {
			case <-changes.Messages:
				if err := w.refreshNodes(ctx, false); err != nil && ctx.Err() == nil {
					fmt.Fprintf(w.stderr, "WARNING: cannot refresh the list of nodes: %v\n", err)
				}
			case <-changes.Err:
				return // followNode reports the loss of the manager
			}
		}
	})
	return nil
}

// refreshNodes starts following new nodes and stops following removed ones.
func (w *eventWatcher) refreshNodes(ctx context.Context, first bool) error {
	list, err := listMembers(ctx, w.api)
	if err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	present := map[string]bool{}
	for _, m := range list {
		present[m.id] = true
		switch {
		case w.following[m.id] != nil:
		case m.downState != "":
			if first {
				fmt.Fprintf(w.stderr, "WARNING: node %s is %s: no events until it is back\n", m.name, m.downState)
			}
		default:
			ctx, cancel := context.WithCancel(ctx)
			w.following[m.id] = cancel
			o := w.opts
			if !first && o.Since == "" {
				o.Since = fmt.Sprintf("%.9f", float64(time.Now().Add(-retryInterval).UnixNano())/1e9)
			}

			w.wg.Go(func() { w.followNode(ctx, m, o) })
		}
	}

	for id, cancel := range w.following {
		if !present[id] {
			cancel()
			delete(w.following, id)
		}
	}

	return nil
}

// followNode forwards a node's events until ctx is canceled or --until is reached. It reconnects after errors, except
// that a refusal or the loss of the connected manager fails the command.
func (w *eventWatcher) followNode(ctx context.Context, m member, o client.EventsListOptions) {
	warned := false
	for {
		err := w.readEvents(ctx, m, &o, func() { warned = false })
		switch {
		case err == nil || ctx.Err() != nil:
			return
		case errdefs.IsPermissionDenied(err):
			w.fail(fmt.Errorf("%w\nWithout --swarm you get the events of your stacks", err))
			return
		case m.id == w.selfID:
			w.fail(err)
			return
		case !warned:
			warned = true
			fmt.Fprintf(w.stderr, "WARNING: cannot read the events of node %s, retrying: %v\n", m.name, err)
		}

		if wait.Sleep(ctx, retryInterval) != nil {
			return
		}
	}
}

// readEvents forwards the events of one connection to a node. It returns nil when --until is reached. It advances
// o.Since past each event, so that a retry resumes there.
func (w *eventWatcher) readEvents(ctx context.Context, m member, o *client.EventsListOptions, onEvent func()) error {
	api := w.api
	if m.id != w.selfID {
		remote, err := m.newClient(w.api)
		if err != nil {
			return err
		}
		defer remote.Close()

		api = remote
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	res := api.Events(ctx, *o)
	for {
		select {
		case e := <-res.Messages:
			onEvent()
			o.Since = fmt.Sprintf("%d.%09d", (e.TimeNano+1)/1e9, (e.TimeNano+1)%1e9)
			if m.id != w.selfID && e.Scope == "swarm" {
				continue
			}

			if e.Actor.Attributes == nil {
				e.Actor.Attributes = map[string]string{}
			}

			if e.Scope != "swarm" {
				e.Actor.Attributes[attributeNode] = m.name
			}

			select {
			case w.incoming <- e:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		case err := <-res.Err:
			if errors.Is(err, io.EOF) && o.Until != "" {
				return nil
			}

			if err == nil || errors.Is(err, io.EOF) {
				err = errors.New("the stream ended")
			}

			return err
		}
	}
}

// mergeEvents calls emit for each incoming event in timestamp order. The order is only as good as the nodes' clocks.
func (w *eventWatcher) mergeEvents(ctx context.Context, done <-chan struct{}, emit func(events.Message) error) error {
	type queuedEvent struct {
		events.Message
		received time.Time
	}
	var queue []queuedEvent
	window := reorderWindow
	if w.opts.Until != "" {
		window = listReorderWindow
	}

	tick := time.NewTicker(reorderWindow / 5)
	defer tick.Stop()

	for {
		last := false
		select {
		case e := <-w.incoming:
			queue = append(queue, queuedEvent{e, time.Now()})
			continue
		case <-tick.C:
		case <-done:
			last = true
		case <-ctx.Done():
		}

		slices.SortStableFunc(queue, func(a, b queuedEvent) int { return cmp.Compare(a.TimeNano, b.TimeNano) })
		// Release every event that has waited long enough, and all events before it.
		n := 0
		for i, e := range queue {
			if last || ctx.Err() != nil || time.Since(e.received) >= window {
				n = i + 1
			}
		}

		for _, e := range queue[:n] {
			if err := emit(e.Message); err != nil {
				return err
			}
		}

		queue = queue[n:]
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if last {
			return nil
		}
	}
}

// eventTemplate parses and validates --format. It returns nil for the default format.
func eventTemplate(format string) (*template.Template, error) {
	switch format {
	case "":
		return nil, nil
	case formatter.JSONFormatKey:
		format = formatter.JSONFormat
	}

	tmpl, err := templates.Parse(format)
	if err != nil {
		return nil, err
	}

	return tmpl, tmpl.Execute(io.Discard, &events.Message{})
}

// printEvent prints an event as docker/cli does.
func printEvent(out io.Writer, e events.Message, tmpl *template.Template) error {
	if tmpl != nil {
		if err := tmpl.Execute(out, e); err != nil {
			return err
		}

		_, err := fmt.Fprintln(out)
		return err
	}

	var attrs []string
	for _, k := range slices.Sorted(maps.Keys(e.Actor.Attributes)) {
		attrs = append(attrs, k+"="+e.Actor.Attributes[k])
	}

	tail := ""
	if len(attrs) > 0 {
		tail = " (" + strings.Join(attrs, ", ") + ")"
	}

	timestamp := time.Unix(0, e.TimeNano).Format(eventTimeFormat)
	_, err := fmt.Fprintf(out, "%s %s %s %s%s\n", timestamp, e.Type, e.Action, e.Actor.ID, tail)
	return err
}
