package enginetest

import (
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// testMoveFiles passes one container's files along several others.
func testMoveFiles(s *suite) {
	move := func(from, to string) error { return s.Engine.MoveFiles(s.ctx, from, to, engine.MoveOptions{}) }
	first := s.startSleeper(engine.Spec{})
	s.writeFiles(first, "/etc", "mark=changed")
	second, third := s.create(engine.Spec{}, "sleep"), s.create(engine.Spec{}, "sleep")
	s.equal("conflict with a running source", errdefs.IsConflict(move(first, second)), true)
	s.equal("kill", s.Engine.Kill(s.ctx, first, ""), nil)

	for _, m := range []struct{ name, from, to string }{
		{"a move", first, second},
		{"the same move again", first, second},
		{"the way back", second, first},
		{"a second attempt", first, second},
		{"a move from an earlier owner", first, third},
	} {
		s.equal(m.name, move(m.from, m.to), nil)
		s.equal("the file after "+m.name, s.readFiles(m.to, "/etc/mark"), []string{"mark=changed"})
	}

	used := s.run("exit 0")
	s.wait(used)
	s.equal("conflict with a used target", errdefs.IsConflict(move(third, used)), true)

	s.equal("remove", s.Engine.Remove(s.ctx, first, false), nil)
	s.equal("a removed source is not found", errdefs.IsNotFound(move(first, second)), true)

	s.start(third)
	s.equal("the file after a start", s.readFiles(third, "/etc/mark"), []string{"mark=changed"})
}

// testMoveLog lets a container continue the log of another.
func testMoveLog(s *suite) {
	all := engine.LogOptions{Stdout: true, Tail: -1}
	first := s.run("print one")
	s.wait(first)

	second := s.create(engine.Spec{}, "print two")
	s.equal("move", s.Engine.MoveFiles(s.ctx, first, second, engine.MoveOptions{WithLog: true}), nil)
	s.start(second)
	s.wait(second)
	s.equal("lines of the giver", len(s.logLines(first, all)), 0)
	s.equal("lines of the receiver", len(s.logLines(second, all)), 2)

	third := s.create(engine.Spec{}, "print three")
	s.equal("move without the log", s.Engine.MoveFiles(s.ctx, second, third, engine.MoveOptions{}), nil)
	s.equal("lines that stay", len(s.logLines(second, all)), 2)
}

// testFindTaskByHostname looks a task up as its own program would.
func testFindTaskByHostname(s *suite) {
	config := &container.Config{Hostname: "0123456789ab", Labels: map[string]string{"com.docker.swarm.task.id": "t"}}
	id := s.startSleeper(engine.Spec{Config: config})
	s.equal("ID", s.inspect(config.Hostname).ID, id)
}
