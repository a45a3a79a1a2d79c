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
)

// colors are ANSI's for text, without black, white and the red of errors.
var colors = []string{"36", "33", "32", "35", "34", "96", "93", "92", "95", "94"}

// maxLineSize is how many bytes of one line are read; the daemon cuts at 16 KiB.
const maxLineSize = 1 << 20

// logLine is one that a task wrote.
type logLine struct {
	timestamp string // RFC 3339 timestamp, compared as a string
	service   string // name
	task      string // ID
	text      string
	stderr    bool
}

func newLogsCommand(dockerCLI command.Cli) *cobra.Command {
	var o client.ServiceLogsOptions
	var noColor, timestamps bool
	cmd := managerCommand(&cobra.Command{
		Use:   "logs [OPTIONS] STACK",
		Short: "Fetch the logs of all services of a stack",
		Args:  cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			services, err := listServices(cmd.Context(), dockerCLI.Client(), args[0])
			if err != nil {
				return err
			}
			if len(services) == 0 {
				return errEmptyStack(args[0])
			}

			p := &logPrinter{
				api:        dockerCLI.Client(),
				out:        dockerCLI.Out(),
				err:        dockerCLI.Err(),
				timestamps: timestamps,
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
	f.StringVarP(&o.Tail, "tail", "n", "all", "Number of lines to show from the end of the logs of each service")
	f.BoolVarP(&timestamps, "timestamps", "t", false, "Show timestamps")
	f.BoolVar(&noColor, "no-color", false, "Do not color service names")
	return cmd
}

// streamLogs calls each for every line of the services: by their times, or, of what is followed, as they come.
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
	defer cancel() // before it is waited for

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

// mergeByTime merges streams that are each in the order of time.
func mergeByTime(ctx context.Context, streams []chan logLine, emit func(context.Context, logLine) error) error {
	heads := make([]*logLine, len(streams))
	for {
		first := -1
		for i, s := range streams {
			if heads[i] == nil {
				l, ok := <-s // its reader ends with ctx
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

// mergeByArrival passes on what comes.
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

// readServiceLog reads one service's log to its end.
func readServiceLog(
	ctx context.Context,
	api client.APIClient,
	s swarm.Service,
	o client.ServiceLogsOptions,
	to chan<- logLine,
) error {
	if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && c.TTY {
		return fmt.Errorf("service %s: its tasks have terminals, whose output has no lines: see 'service logs --raw'",
			s.Spec.Name)
	}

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
	if _, err := stdcopy.StdCopy(newWriter(false), newWriter(true), body); err != nil && ctx.Err() == nil {
		return fmt.Errorf("service %s: %w", s.Spec.Name, err)
	}

	return nil
}

// lineWriter cuts what is written to it. It passes each line on before Write returns, so that those of two streams keep
// their order.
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
				return 0, fmt.Errorf("a line of more than %d bytes", maxLineSize)
			}

			return len(b), nil
		}

		if err := l.emit(line); err != nil {
			return 0, err
		}

		l.buf = rest
	}
}

// parseLogLine reads "TIME key=value,key=value TEXT".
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

// logPrinter prints lines for people.
type logPrinter struct {
	api        client.APIClient
	out, err   io.Writer
	timestamps bool
	width      int               // of the longest service's name
	color      map[string]string // by service
	tasks      map[string]string // their names, by ID
}

func (p *logPrinter) print(ctx context.Context, l logLine) error {
	name, ok := p.tasks[l.task]
	if !ok {
		name = l.service
		if t, err := p.api.TaskInspect(ctx, l.task, client.TaskInspectOptions{}); err == nil && t.Task.Slot > 0 {
			name = fmt.Sprintf("%s.%d", l.service, t.Task.Slot)
		} else if err == nil {
			name = l.service + "." + t.Task.NodeID
		}

		p.tasks[l.task] = name
	}

	prefix := fmt.Sprintf("%-*s |", p.width+3, name)
	if c := p.color[l.service]; c != "" {
		prefix = "\x1b[" + c + "m" + prefix + "\x1b[0m"
	}

	if p.timestamps {
		prefix += " " + l.timestamp
	}

	w := p.out
	if l.stderr {
		w = p.err
	}

	_, err := fmt.Fprintln(w, prefix, l.text)
	return err
}
