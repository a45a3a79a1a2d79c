package treecopy

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func roomOf(t *testing.T, name string) int64 {
	t.Helper()
	var st unix.Stat_t
	must(t, unix.Stat(name, &st))
	return st.Blocks * 512
}

func (p *pair) preallocate(name string, size, offset, length int64) {
	f, err := os.Create(p.path(name))
	must(p.t, err)
	must(p.t, f.Truncate(size), unix.Fallocate(int(f.Fd()), 0, offset, length), f.Close())
}

func TestReservedRoomIsKept(t *testing.T) {
	p := newPair(t, newDisk(t, *fsType))
	p.write("zeros", make([]byte, 1<<20))
	p.write("zeroed", noise(1, 1<<20))
	p.preallocate("log", 1<<20, 0, 1<<20)
	p.preallocate("image", 16<<20, 8<<20, 1<<20)
	p.finish()

	p.write("zeroed", make([]byte, 1<<20))
	p.finish()
	for _, name := range []string{"zeros", "zeroed", "log", "image"} {
		if got := roomOf(t, p.copy.Dir()+"/"+name); got < 1<<20 || got > 2<<20 {
			t.Errorf("%s takes %d bytes, want 1 MiB", name, got)
		}
	}
}

func TestDataIsCopiedWithoutItsRoomIfNeedBe(t *testing.T) {
	p := newPair(t, newDisk(t, "tmpfs"))
	p.copy.Room = func() int64 { return 1 << 10 }
	p.write("zeros", make([]byte, 1<<20))
	p.finish()
	if got := roomOf(t, p.copy.Dir()+"/zeros"); got != 0 {
		t.Errorf("it takes %d bytes, want none", got)
	}
}

func TestAnOlderCopyIsSentNoRoom(t *testing.T) {
	p := newPair(t, newDisk(t, "tmpfs"))
	p.write("zeros", make([]byte, 1<<20))

	var index, pass bytes.Buffer
	must(t, survey(t.Context(), p.copy.Dir(), &index), p.src.Send(t.Context(), &pass, Base{Survey: &index}))
	if _, err := p.copy.applyPass(t.Context(), &pass); err != nil || roomOf(t, p.copy.Dir()+"/zeros") != 0 {
		t.Errorf("the pass has allocated room, or failed: %v", err)
	}
}

func TestPassesShareOneBudgetOfMemory(t *testing.T) {
	p := newPair(t, newDisk(t, "tmpfs"))
	p.write("a/b", noise(1, blockSize))
	before := memory.used.Load()
	p.pull()

	others := []*index{newIndex(0), newIndex(0)}
	for _, x := range others {
		must(t, x.reserve(int(memory.total-before)/2))
	}
	if _, err := p.copy.Pull(t.Context(), p.fetch); !errors.Is(err, ErrBusy) {
		t.Errorf("got %v, want ErrBusy", err)
	}

	others[0].release()
	p.finish()
	others[1].release()
	if after := memory.used.Load(); after != before {
		t.Errorf("%d bytes are in use, want %d", after, before)
	}
}
