package enginetest

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

func testFilters(s *suite) {
	first := s.create(engine.Spec{
		Name:   "f-first",
		Config: &container.Config{Labels: map[string]string{"tier": "web", "set": "f"}},
	}, "sleep")
	s.create(engine.Spec{
		Name:       "f-second",
		Config:     &container.Config{Labels: map[string]string{"tier": "db", "set": "f"}},
		HostConfig: &container.HostConfig{Annotations: map[string]string{"of": "x", "io": "y"}},
	}, "exit 5")
	third := s.create(engine.Spec{
		Name:   "f-third",
		Config: &container.Config{Labels: map[string]string{"set": "f"}},
	}, "sleep")
	s.start("f-first")
	s.start("f-second")
	s.wait("f-second")
	image := s.inspect(first).Image

	for _, test := range []struct {
		all     bool
		filters map[string][]string
		want    []string
	}{
		{false, nil, []string{"f-first"}},
		{true, nil, []string{"f-third", "f-second", "f-first"}},
		{true, map[string][]string{"name": {"f-f"}}, []string{"f-first"}},
		{true, map[string][]string{"name": {"^/f-first$", "third"}}, []string{"f-third", "f-first"}},
		{true, map[string][]string{"id": {first[:8]}}, []string{"f-first"}},
		{true, map[string][]string{"label": {"tier"}}, []string{"f-second", "f-first"}},
		{true, map[string][]string{"annotation": {"of", "io=y"}}, []string{"f-second"}},
		{true, map[string][]string{"annotation": {"of", "io=z"}}, []string{}},
		{true, map[string][]string{"label": {"tier=db"}}, []string{"f-second"}},
		{true, map[string][]string{"label": {"tier", "none"}}, []string{}},
		{false, map[string][]string{"status": {"exited"}}, []string{"f-second"}},
		{false, map[string][]string{"status": {"created", "running"}}, []string{"f-third", "f-first"}},
		{true, map[string][]string{"exited": {"5"}}, []string{"f-second"}},
		{true, map[string][]string{"exited": {"0"}}, []string{}},
		{true, map[string][]string{"ancestor": {s.Image}, "status": {"running"}}, []string{"f-first"}},
		{true, map[string][]string{"ancestor": {image}, "exited": {"5"}}, []string{"f-second"}},
		{true, map[string][]string{"ancestor": {"missing"}}, []string{}},
		{false, map[string][]string{"before": {third}}, []string{"f-second", "f-first"}},
		{false, map[string][]string{"since": {"f-first"}}, []string{"f-third", "f-second"}},
		{true, map[string][]string{"network": {"none"}}, []string{"f-third", "f-second", "f-first"}},
		{true, map[string][]string{"network": {"bridge"}}, []string{}},
		{true, map[string][]string{"health": {"none"}, "name": {"first"}}, []string{"f-first"}},
		{true, map[string][]string{"health": {"healthy"}}, []string{}},
		{true, map[string][]string{"volume": {"x"}}, []string{}},
	} {
		if test.filters == nil {
			test.filters = map[string][]string{}
		}

		test.filters["label"] = append(test.filters["label"], "set=f")
		s.equal(fmt.Sprintf("all %v, %v", test.all, test.filters), s.list(test.all, test.filters), test.want)
	}

	_, err := s.Engine.List(s.ctx, engine.ListOptions{Filters: map[string][]string{"colour": {"red"}}})
	s.wantErr(err, errdefs.IsInvalidArgument, "invalid filter 'colour'")
	_, err = s.Engine.List(s.ctx, engine.ListOptions{Filters: map[string][]string{"status": {"well"}}})
	s.wantErr(err, errdefs.IsInvalidArgument, "invalid filter 'status=well'")
	_, err = s.Engine.List(s.ctx, engine.ListOptions{Filters: map[string][]string{"before": {"nobody"}}})
	s.wantErr(err, errdefs.IsNotFound, "No such container: nobody")
}

func testLimit(s *suite) {
	s.create(engine.Spec{Name: "l-old"}, "sleep")
	s.create(engine.Spec{Name: "l-mid"}, "sleep")
	s.create(engine.Spec{Name: "l-new"}, "sleep")
	list, err := s.Engine.List(s.ctx, engine.ListOptions{Limit: 2, Filters: map[string][]string{"name": {"^l-"}}})
	if err != nil || len(list) != 2 {
		s.Fatalf("%d containers, %v; want 2", len(list), err)
	}

	s.equal("newest two", []string{list[0].Names[0], list[1].Names[0]}, []string{"/l-new", "/l-mid"})
	s.equal("status", list[0].Status, "Created")
}

// runWithInput starts a container, and returns its ID and its input. The step "cat" waits until that is closed.
func (s *suite) runWithInput(steps ...string) (string, io.WriteCloser) {
	s.Helper()
	id := s.create(engine.Spec{Config: &container.Config{OpenStdin: true, StdinOnce: true}}, steps...)
	c := s.attach(id, engine.AttachOptions{Stdin: true, Stream: true})
	s.start(id)
	return id, c.in
}

// waitLogged waits until a container's log has n lines, and any further one would get a later time.
func (s *suite) waitLogged(id string, n int) {
	s.Helper()
	s.waitFor("the line is logged", func() bool { return len(s.logLines(id, fullLog)) == n })

	seen := time.Now()
	s.waitFor("the clock has moved", func() bool { return time.Now().After(seen) })
}

func testLogs(s *suite) {
	id, input := s.runWithInput("warn one", "cat")
	for i, line := range []string{"two\n", "three\n"} {
		s.waitLogged(id, i+1)
		io.WriteString(input, line)
	}

	input.Close()
	s.wait(id)
	all := []string{"err: one", "out: two", "out: three"}
	with := func(change func(*engine.LogOptions)) engine.LogOptions {
		o := fullLog
		change(&o)
		return o
	}
	var times []time.Time
	collect := func(l engine.LogLine) error { times = append(times, l.Time); return nil }
	if err := s.Engine.Logs(s.ctx, id, fullLog, collect); err != nil || len(times) != 3 {
		s.Fatalf("%d lines, %v; want 3", len(times), err)
	}

	for name, test := range map[string]struct {
		opts engine.LogOptions
		want []string
	}{
		"all":               {fullLog, all},
		"stdout":            {engine.LogOptions{Stdout: true, Tail: -1}, all[1:]},
		"stderr":            {engine.LogOptions{Stderr: true, Tail: -1}, all[:1]},
		"tail 2":            {with(func(o *engine.LogOptions) { o.Tail = 2 }), all[1:]},
		"tail 0":            {with(func(o *engine.LogOptions) { o.Tail = 0 }), nil},
		"tail more":         {with(func(o *engine.LogOptions) { o.Tail = 9 }), all},
		"since the second":  {with(func(o *engine.LogOptions) { o.Since = times[1] }), all[1:]},
		"since the end":     {with(func(o *engine.LogOptions) { o.Since = times[2].Add(1) }), nil},
		"until the second":  {with(func(o *engine.LogOptions) { o.Until = times[1] }), all[:2]},
		"follow when ended": {with(func(o *engine.LogOptions) { o.Follow = true }), all},
	} {
		s.equal(name, s.logLines(id, test.opts), test.want)
	}

	err := s.Engine.Logs(s.ctx, id, engine.LogOptions{}, nil)
	s.wantErr(err, errdefs.IsInvalidArgument, "you must choose at least one stream")
	boom := fmt.Errorf("boom")
	if err := s.Engine.Logs(s.ctx, id, fullLog, func(engine.LogLine) error { return boom }); err != boom {
		s.Errorf("an error of the callback came back as %v", err)
	}
}

func testLogsFollow(s *suite) {
	id, input := s.runWithInput("print one", "cat", "warn three", "exit 1")
	o := fullLog
	o.Follow = true

	var got []string
	err := s.Engine.Logs(s.ctx, id, o, func(l engine.LogLine) error { // each line brings about the next
		got = append(got, l.Stream+": "+string(l.Line))
		if len(got) > 1 {
			return input.Close()
		}

		_, err := io.WriteString(input, "two\n")
		return err
	})
	if err != nil {
		s.Fatal(err)
	}

	s.equal("followed to the end", got, []string{"stdout: one\n", "stdout: two\n", "stderr: three\n"})
	s.equal("exit code", s.wait(id), 1)

	id = s.run("print first", "sleep")
	ctx, cancel := context.WithCancel(s.ctx)
	err = s.Engine.Logs(ctx, id, o, func(engine.LogLine) error { cancel(); return nil })
	if err == nil {
		s.Error("following ended without an error when its context did")
	}
}

func testLogsUntil(s *suite) {
	id := s.create(engine.Spec{}, "print x")
	s.equal("log of a container that never ran", s.logLines(id, fullLog), []string(nil))
}
