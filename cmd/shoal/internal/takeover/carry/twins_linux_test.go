package carry

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/test/need"
)

func TestThereAndBack(t *testing.T) {
	m := newMachine(t, newMemoryDir(t))
	m.do((*twins).pass, fleet.Shoal)
	m.checkVolumes(m.shoal, "data.takeover")

	m.write(m.docker, "late", "written after the pass")
	old, changed := m.takeOver()
	m.checkHas(m.docker, "data", old)
	m.checkVolumes(m.shoal, "data")
	if got := m.shoal.volumes["data"].Labels; len(got) != 1 || got["of"] != "shop" {
		t.Errorf("got the labels %v, want Docker's", got)
	}

	m.do((*twins).finish, fleet.Docker)
	m.checkHas(m.docker, "data", changed)

	m.do((*twins).release, fleet.Docker)
	m.checkHas(m.shoal, "data.old", changed)

	m.takeOverAgain()
	m.checkVolumes(m.shoal, "data.old", "data.old2")
	m.checkVolumes(m.docker, "data")
}

func (m *machine) takeOverAgain() {
	m.write(m.docker, "again", "written after the undo")
	want := describe(m.t, m.docker, "data")
	m.do((*twins).finish, fleet.Shoal)
	m.checkHas(m.shoal, "data", want)
	m.do((*twins).cancel, fleet.Shoal)
	m.do((*twins).release, fleet.Docker)
}

// eachKill runs a test for each point at which an operation can be killed, with and without --move. prepare runs before
// the operation, and its result after the kill.
func eachKill(t *testing.T, op operation, to fleet.Side, prepare func(*machine) (check func())) {
	for _, move := range []bool{false, true} {
		for n, wasKilled := 1, true; wasKilled; n++ {
			passed := t.Run(fmt.Sprintf("move=%v/step=%d", move, n), func(t *testing.T) {
				m := newMachine(t, newMemoryDir(t))
				m.volume.Move = move
				check := prepare(m)
				wasKilled = m.kill(n, op, to)
				check()
			})
			if !passed {
				return
			}
		}
	}
}

func TestKillOnTheWayToShoal(t *testing.T) {
	t.Run("again", func(t *testing.T) {
		eachKill(t, (*twins).finish, fleet.Shoal, func(m *machine) func() {
			old := describe(t, m.docker, "data")
			return func() {
				m.checkHas(m.shoal, "data", "", old)
				m.do((*twins).finish, fleet.Shoal)
				m.checkHas(m.shoal, "data", old)
				m.checkVolumes(m.shoal, "data")
			}
		})
	})

	t.Run("back", func(t *testing.T) {
		eachKill(t, (*twins).finish, fleet.Shoal, func(m *machine) func() {
			old := describe(t, m.docker, "data")
			return func() {
				m.do((*twins).cancel, fleet.Shoal)
				m.do((*twins).release, fleet.Docker)
				m.checkHas(m.docker, "data", old)
				m.checkHas(m.shoal, "data", "")
				m.takeOverAgain()
			}
		})
	})
}

func TestKillOnTheWayBack(t *testing.T) {
	for name, check := range map[string]func(m *machine, old, changed string){
		"again": func(m *machine, _, changed string) {
			m.do((*twins).finish, fleet.Docker)
			m.checkHas(m.docker, "data", changed)
		},
		"stay": func(m *machine, old, changed string) {
			m.do((*twins).cancel, fleet.Docker)
			m.checkHas(m.shoal, "data", changed)
			if !m.volume.Move {
				m.checkHas(m.docker, "data", old, changed)
			}
		},
		"discard": func(m *machine, old, changed string) {
			m.do((*twins).cancel, fleet.Shoal)
			m.checkHas(m.docker, "data", old, changed)
		},
		"prune": func(m *machine, _, changed string) {
			if !m.volume.Move {
				m.prune(m.docker)
				m.checkFails((*twins).cancel, fleet.Shoal, "Docker has lost it")
				m.do((*twins).finish, fleet.Docker)
				m.checkHas(m.docker, "data", changed)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachKill(t, (*twins).finish, fleet.Docker, func(m *machine) func() {
				old, changed := m.takeOver()
				return func() { check(m, old, changed) }
			})
		})
	}
}

func TestKillAfterAPrune(t *testing.T) {
	eachKill(t, (*twins).finish, fleet.Docker, func(m *machine) func() {
		_, changed := m.takeOver()
		m.prune(m.docker)
		return func() {
			m.checkHas(m.docker, "data", "", changed)
			m.do((*twins).finish, fleet.Docker)
			m.checkHas(m.docker, "data", changed)
			m.checkVolumes(m.docker, "data")
		}
	})
}

func TestKillInARelease(t *testing.T) {
	eachKill(t, (*twins).release, fleet.Docker, func(m *machine) func() {
		_, changed := m.takeOver()
		m.do((*twins).cancel, fleet.Shoal)
		return func() {
			m.do((*twins).release, fleet.Docker)
			if m.volume.Move {
				m.checkVolumes(m.shoal)
				return
			}

			m.checkVolumes(m.shoal, "data.old")
			m.checkHas(m.shoal, "data.old", changed)
		}
	})
}

// Docker has served for a moment, and then has not come up.
func TestKillWhenAnUndoTurnsAround(t *testing.T) {
	eachKill(t, (*twins).finish, fleet.Shoal, func(m *machine) func() {
		m.takeOver()
		m.do((*twins).finish, fleet.Docker)
		m.write(m.docker, "dir/file", "served")
		served := describe(t, m.docker, "data")
		m.do((*twins).pass, fleet.Shoal)
		return func() {
			m.do((*twins).finish, fleet.Shoal)
			m.checkHas(m.shoal, "data", served)
		}
	})
}

func TestShoalsOwnFilesAreNeverOverwritten(t *testing.T) {
	m := newMachine(t, newMemoryDir(t))
	m.create(m.shoal, "data", nil)
	m.write(m.shoal, "own", "of another stack")
	own := describe(t, m.shoal, "data")
	for _, m.volume.Move = range []bool{true, false} {
		m.checkFails((*twins).finish, fleet.Shoal, "Shoal")
		m.do((*twins).cancel, fleet.Shoal)
		m.do((*twins).release, fleet.Docker)
		m.checkHas(m.shoal, "data", own)
	}

	m.prune(m.shoal)
	_, changed := m.takeOver()
	m.checkFails((*twins).finish, fleet.Shoal, "changes in Shoal that Docker lacks")
	m.checkHas(m.shoal, "data", changed)
}

func TestAUsersVolumeIsNoDraft(t *testing.T) {
	m := newMachine(t, newMemoryDir(t))
	m.create(m.shoal, "data.takeover", nil)
	m.checkFails((*twins).pass, fleet.Shoal, "whose name the copy needs")
}

func TestALostVolumeDeletesNothing(t *testing.T) {
	m := newMachine(t, newMemoryDir(t))
	old, _ := m.takeOver()
	m.prune(m.shoal)
	m.checkFails((*twins).finish, fleet.Docker, "Shoal has lost it")
	m.checkHas(m.docker, "data", old)
}

func TestOthersChangesBetweenPasses(t *testing.T) {
	m := newMachine(t, newMemoryDir(t))
	m.do((*twins).pass, fleet.Shoal)
	must(t, os.RemoveAll(m.shoal.dir("data.takeover")), os.Mkdir(m.shoal.dir("data.takeover"), 0o755))

	_, changed := m.takeOver()
	m.write(m.docker, "sparse", "by a deploy to Docker")
	m.do((*twins).finish, fleet.Docker)
	m.checkHas(m.docker, "data", changed)
}

func TestARunningContainerBlocksTheLastPass(t *testing.T) {
	m := newMachine(t, newMemoryDir(t))
	m.docker.running = []container.Summary{{Names: []string{"/backup"}}}
	m.do((*twins).pass, fleet.Shoal)
	m.checkFails((*twins).finish, fleet.Shoal, "Docker's container backup uses it")
}

func TestAVolumeWithOptionsIsOnlyDefined(t *testing.T) {
	m := newMachine(t, newMemoryDir(t))
	m.volume.IsExternal = true
	m.create(m.docker, "data", map[string]string{"type": "nfs", "device": ":/data"})
	m.do((*twins).finish, fleet.Shoal)
	m.checkHas(m.shoal, "data", "")

	m.prune(m.docker)
	m.do((*twins).finish, fleet.Docker)
	if got := m.docker.volumes["data"].Options["device"]; got != ":/data" {
		t.Errorf("got the device %q after a prune and an undo, want :/data", got)
	}
}

func TestAFullDisk(t *testing.T) {
	need.Root(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=32m"); err != nil {
		need.Missing(t, "cannot mount: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })

	m := newMachine(t, dir)
	m.write(m.docker, "large", strings.Repeat("x", 20<<20))
	m.checkFails((*twins).pass, fleet.Shoal, "make room")
	m.checkVolumes(m.shoal)

	m.write(m.docker, "large", "small")
	old, _ := m.takeOver()

	// The first has no room in the journal, and the second none to be applied.
	for _, size := range []int{20 << 20, 12 << 20} {
		m.restart()
		m.write(m.shoal, "large", strings.Repeat("x", size))
		m.checkFails((*twins).finish, fleet.Docker, "make room")
		m.do((*twins).cancel, fleet.Docker)
		m.checkHas(m.docker, "data", old)
	}

	m.write(m.shoal, "large", "small")
	m.do((*twins).finish, fleet.Docker)
	m.checkHas(m.docker, "data", describe(t, m.shoal, "data"))
}

func TestWhatAWayBackReplacesIsKept(t *testing.T) {
	keep := func(t *twins, ctx context.Context, o volumeOrder) error {
		_, err := t.keep(ctx, o.To)
		return err
	}

	for n, wasKilled := 1, true; wasKilled; n++ {
		m := newMachine(t, newMemoryDir(t))
		old, damaged := m.takeOver()
		wasKilled = m.kill(n, keep, fleet.Docker)
		m.checkHas(m.docker, "data.before", "", old)

		m.do(keep, fleet.Docker)
		m.do((*twins).finish, fleet.Docker)
		m.checkHas(m.docker, "data.before", old)
		m.checkHas(m.docker, "data", damaged)
		m.checkVolumes(m.docker, "data", "data.before")

		// The undo turns around.
		m.write(m.docker, "dir/file", "worse")
		m.do(keep, fleet.Shoal)
		m.do((*twins).finish, fleet.Shoal)
		m.checkHas(m.shoal, "data.before", damaged)
	}
}
