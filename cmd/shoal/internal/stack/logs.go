package stack

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
)

// colors lists the ANSI foreground colors for service names. It omits black, white and red, which suggests an error.
var colors = []string{"36", "33", "32", "35", "34", "96", "93", "92", "95", "94"}

// maxLineSize limits a log line, in bytes. The daemon already splits lines at 16 KiB.
const maxLineSize = 1 << 20

// logLine is one line of a task's output.
type logLine struct {
	timestamp string // RFC 3339 timestamp, compared as a string
	service   string // name
	task      string // ID
	text      string
	stderr    bool
}

func newLogsCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := newLogsReader(dockerCLI, func(ctx context.Context, args []string) (map[string]swarm.Service, error) {
		services, err := deployed.Services(ctx, dockerCLI.Client(), args[0])
		if err == nil && len(services) == 0 {
			err = errEmptyStack(args[0])
		}
		return services, err
	})
	cmd.Use, cmd.Short = "logs [OPTIONS] STACK", "Fetch the logs of all services of a stack"
	cmd.Args = cli.ExactArgs(1)
	return cmd
}

// newLogsReader returns a nameless command that prints the logs of the services which find returns for its arguments.
func newLogsReader(
	dockerCLI command.Cli,
	find func(context.Context, []string) (map[string]swarm.Service, error),
) *cobra.Command {
	var o client.ServiceLogsOptions
	var noColor, noPrefix, timestamps bool
	cmd := managerCommand(&cobra.Command{
		RunE: func(cmd *cobra.Command, args []string) error {
			services, err := find(cmd.Context(), args)
			if err != nil {
				return err
			}

			p := &logPrinter{
				api:        dockerCLI.Client(),
				out:        dockerCLI.Out(),
				err:        dockerCLI.Err(),
				timestamps: timestamps,
				noPrefix:   noPrefix,
				tasks:      map[string]string{},
				color:      map[string]string{},
			}
			_, noColorEnv := os.LookupEnv("NO_COLOR")
			for i, name := range slices.Sorted(maps.Keys(services)) {
				p.width = max(p.width, len(name))
				if dockerCLI.Out().IsTerminal() && !noColorEnv && !noColor {
					p.color[name] = colors[i%len(colors)]
				}
			}

			o.ShowStdout, o.ShowStderr = true, true
			o.Timestamps = true
			o.Details = true
			return streamLogs(cmd.Context(), dockerCLI.Client(), services, o, p.print)
		},
	})

	f := cmd.Flags()
	f.BoolVarP(&o.Follow, "follow", "f", false, "Follow log output")
	f.StringVar(&o.Since, "since", "",
		`Show logs since timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m" for 42 minutes)`)
	f.StringVarP(&o.Tail, "tail", "n", "all", "Number of lines to show from the end of the log of each task")
	f.BoolVarP(&timestamps, "timestamps", "t", false, "Show timestamps")
	f.BoolVar(&noPrefix, "no-log-prefix", false, "Do not print service names")
	f.BoolVar(&noColor, "no-color", false, "Do not color service names")
	return cmd
}

// streamLogs calls emit for every log line of the services: in timestamp order, or in arrival order with o.Follow.
func streamLogs(
	ctx context.Context,
	api client.APIClient,
	services map[string]swarm.Service,
	o client.ServiceLogsOptions,
	emit func(context.Context, logLine) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel() // must run before wg.Wait

	names := slices.Sorted(maps.Keys(services))
	errs := make([]error, len(names))
	streams := make([]chan logLine, len(names))
	for i, name := range names {
		streams[i] = make(chan logLine)
		wg.Go(func() {
			defer close(streams[i])
			errs[i] = readServiceLog(ctx, api, services[name], o, streams[i])
		})
	}

	var err error
	if o.Follow {
		err = mergeByArrival(ctx, streams, emit)
	} else {
		err = mergeByTime(ctx, streams, emit)
	}
	if err != nil {
		return err
	}

	return errors.Join(errs...)
}

// mergeByTime merges streams that are each sorted by timestamp.
func mergeByTime(ctx context.Context, streams []chan logLine, emit func(context.Context, logLine) error) error {
	heads := make([]*logLine, len(streams))
	for {
		first := -1
		for i, s := range streams {
			if heads[i] == nil {
				l, ok := <-s // closed when ctx is canceled
				if !ok {
					continue
				}

				heads[i] = &l
			}

			if first < 0 || heads[i].timestamp < heads[first].timestamp {
				first = i
			}
		}

		if first < 0 {
			return context.Cause(ctx)
		}
		if err := emit(ctx, *heads[first]); err != nil {
			return err
		}

		heads[first] = nil
	}
}

// mergeByArrival emits the lines of all streams as they arrive.
func mergeByArrival(ctx context.Context, streams []chan logLine, emit func(context.Context, logLine) error) error {
	all := make(chan logLine)
	var wg sync.WaitGroup
	for _, s := range streams {
		wg.Go(func() {
			for l := range s {
				select {
				case all <- l:
				case <-ctx.Done():
				}
			}
		})
	}

	go func() {
		wg.Wait()
		close(all)
	}()
	for l := range all {
		if err := emit(ctx, l); err != nil {
			return err
		}
	}

	return context.Cause(ctx)
}

// readServiceLog sends the lines of one service's log to a channel until the stream ends.
func readServiceLog(
	ctx context.Context,
	api client.APIClient,
	s swarm.Service,
	o client.ServiceLogsOptions,
	to chan<- logLine,
) error {
	body, err := api.ServiceLogs(ctx, s.ID, o)
	if err != nil {
		return fmt.Errorf("service %s: %w", s.Spec.Name, err)
	}
	defer body.Close()

	newWriter := func(stderr bool) io.Writer {
		return &lineWriter{emit: func(b []byte) error {
			l, ok := parseLogLine(b)
			if !ok {
				return nil
			}

			l.service, l.stderr = s.Spec.Name, stderr
			select {
			case to <- l:
				return nil
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}}
	}

	if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && c.TTY { // a terminal has one stream
		_, err = io.Copy(newWriter(false), body)
	} else {
		_, err = stdcopy.StdCopy(newWriter(false), newWriter(true), body)
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("service %s: %w", s.Spec.Name, err)
	}

	return nil
}

// lineWriter splits its input into lines. It emits each complete line before Write returns, which keeps stdout and
// stderr in order.
type lineWriter struct {
	emit func([]byte) error
	buf  []byte
}

func (l *lineWriter) Write(b []byte) (int, error) {
	l.buf = append(l.buf, b...)
	for {
		line, rest, found := bytes.Cut(l.buf, []byte("\n"))
		if !found {
			if len(l.buf) > maxLineSize {
				return 0, fmt.Errorf("log line exceeds %d bytes", maxLineSize)
			}

			return len(b), nil
		}

		if err := l.emit(line); err != nil {
			return 0, err
		}

		l.buf = rest
	}
}

// parseLogLine parses "TIME key=value,key=value TEXT".
func parseLogLine(b []byte) (logLine, bool) {
	parts := bytes.SplitN(b, []byte(" "), 3)
	if len(parts) < 3 {
		return logLine{}, false
	}

	l := logLine{timestamp: string(parts[0]), text: string(parts[2])}
	for pair := range strings.SplitSeq(string(parts[1]), ",") {
		k, v, _ := strings.Cut(pair, "=")
		if k == "com.docker.swarm.task.id" {
			l.task, _ = url.QueryUnescape(v)
		}
	}

	return l, true
}

// logPrinter prints log lines, prefixed with the task's name.
type logPrinter struct {
	api        client.APIClient
	out, err   io.Writer
	timestamps bool
	noPrefix   bool
	width      int               // length of the longest service name
	color      map[string]string // by service
	tasks      map[string]string // cache of task names by ID
}

func (p *logPrinter) print(ctx context.Context, l logLine) error {
	name, ok := p.tasks[l.task]
	if !ok {
		switch t, err := p.api.TaskInspect(ctx, l.task, client.TaskInspectOptions{}); {
		case err != nil:
			name = l.service
		case t.Task.Labels[cluster.LabelSide] != "":
			name = l.service + "." + t.Task.Labels[cluster.LabelSide]
		case t.Task.Slot > 0:
			name = fmt.Sprintf("%s.%d", l.service, t.Task.Slot)
		default:
			name = l.service + "." + t.Task.NodeID
		}

		p.tasks[l.task] = name
	}

	prefix := fmt.Sprintf("%-*s |", p.width+3, name)
	if c := p.color[l.service]; c != "" {
		prefix = "\x1b[" + c + "m" + prefix + "\x1b[0m"
	}

	prefix += " "
	if p.noPrefix {
		prefix = ""
	}
	if p.timestamps {
		prefix += l.timestamp + " "
	}

	w := p.out
	if l.stderr {
		w = p.err
	}

	_, err := fmt.Fprintln(w, prefix+l.text)
	return err
}
