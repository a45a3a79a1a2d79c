package enginetest

import (
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// testMoveFiles passes one container's files along several others.
func testMoveFiles(s *suite) {
	first := s.startSleeper(engine.Spec{})
	s.writeFiles(first, "/etc", "mark=changed")
	second, third := s.create(engine.Spec{}, "sleep"), s.create(engine.Spec{}, "sleep")
	s.equal("conflict with a running source", errdefs.IsConflict(s.Engine.MoveFiles(s.ctx, first, second)), true)
	s.equal("kill", s.Engine.Kill(s.ctx, first, ""), nil)

	for _, move := range []struct{ name, from, to string }{
		{"a move", first, second},
		{"the same move again", first, second},
		{"the way back", second, first},
		{"a second attempt", first, second},
		{"a move from an earlier owner", first, third},
	} {
		s.equal(move.name, s.Engine.MoveFiles(s.ctx, move.from, move.to), nil)
		s.equal("the file after "+move.name, s.readFiles(move.to, "/etc/mark"), []string{"mark=changed"})
	}

	used := s.run("exit 0")
	s.wait(used)
	s.equal("conflict with a used target", errdefs.IsConflict(s.Engine.MoveFiles(s.ctx, third, used)), true)

	s.equal("remove", s.Engine.Remove(s.ctx, first, false), nil)
	s.equal("a removed source is not found", errdefs.IsNotFound(s.Engine.MoveFiles(s.ctx, first, second)), true)

	s.start(third)
	s.equal("the file after a start", s.readFiles(third, "/etc/mark"), []string{"mark=changed"})
}

// testFindTaskByHostname looks a task up as its own program would.
func testFindTaskByHostname(s *suite) {
	config := &container.Config{Hostname: "0123456789ab", Labels: map[string]string{"com.docker.swarm.task.id": "t"}}
	id := s.startSleeper(engine.Spec{Config: config})
	s.equal("ID", s.inspect(config.Hostname).ID, id)
}
