package folder

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"

	"shoal.dev/shoal/internal/lib/filelist"
)

func (x *fixture) save(name, content string, expected filelist.Content) error {
	e, err := x.ReceiveFile(name, strings.NewReader(content))
	if err != nil {
		return err
	}
	return x.Save(x.t.Context(), e, expected)
}

func (x *fixture) listEntry(name string) filelist.Entry {
	page, err := x.List(x.t.Context(), filelist.PageQuery{Path: name})
	check(x.t, err)
	return page.Entry
}

func TestListPagesAFolder(t *testing.T) {
	x, all := newFixture(t, t.TempDir(), true), files{"z/a": "1", barePrefix + "record": "own"}
	for i := range filelist.PageSize + 1 {
		all[fmt.Sprintf("F%03d", i)] = "1"
	}
	writeFiles(t, x.top, all)

	for q, want := range map[filelist.PageQuery]string{
		{Path: "."}:                 "102 [z F000]",
		{Path: ".", Offset: 100}:    "102 [F099 F100]",
		{Path: ".", Offset: 999}:    "102 []",
		{Path: ".", Filter: "f10"}:  "1 [F100]",
		{Path: "z", Offset: -12345}: "1 [z/a]",
	} {
		page, err := x.List(t.Context(), q)
		check(t, err)

		var names []string
		for _, e := range page.Children[:min(2, len(page.Children))] {
			names = append(names, e.Path)
		}
		if got := fmt.Sprint(page.Total, names); got != want || len(page.Children) > filelist.PageSize {
			t.Errorf("%+v: got %s and %d entries, want %s", q, got, len(page.Children), want)
		}
	}
}

func TestBrowsingFollowsNoLink(t *testing.T) {
	x := newFixture(t, t.TempDir(), true)
	outside := filepath.Join(x.scratch, "outside")
	writeFiles(t, outside, files{"key": "secret"})
	writeFiles(t, x.top, files{"up": "->../outside", "key": "->" + outside + "/key", "a/b": "1", ".shoal-x/y": "own"})
	check(t, syscall.Mkfifo(filepath.Join(x.top, "pipe"), 0o600))

	for _, name := range []string{"up/key", "../outside/key", outside, ".shoal-x/y"} {
		_, listErr := x.List(t.Context(), filelist.PageQuery{Path: name})
		if listErr == nil || x.SendTree(t.Context(), io.Discard, name, "top") == nil {
			t.Errorf("%s can be read", name)
		}
	}
	for _, name := range []string{"up/key", "up/new", "../outside/key", "key", "pipe", "a", "a/b/c", "gone/new", "."} {
		if x.save(name, "changed", filelist.Other) == nil {
			t.Errorf("%s can be saved", name)
		}
	}
	if got := readFiles(t, outside); len(got) != 1 || got["key"] != "secret" {
		t.Errorf("got %q outside the volume, want it unchanged", got)
	}

	var archive bytes.Buffer
	check(t, x.SendTree(t.Context(), &archive, ".", "top"))

	var got []string
	for entries := tar.NewReader(&archive); ; {
		header, err := entries.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		check(t, err)
		got = append(got, fmt.Sprintf("%s %c", header.Name, header.Typeflag))
	}
	slices.Sort(got)
	if want := []string{"top 5", "top/a 5", "top/a/b 0", "top/key 2", "top/up 2"}; !slices.Equal(got, want) {
		t.Errorf("got the archive %q, want %q", got, want)
	}
}

func TestSaveKeepsWhatAContainerHasWritten(t *testing.T) {
	x := newFixture(t, t.TempDir(), true)
	writeFiles(t, x.top, files{"changed": "1", "gone": "1", "open": "1", "db": "1", "db-wal": "1"})
	seen := x.listEntry("changed").Content

	writeFiles(t, x.top, files{"changed": "2"})
	check(t, os.Remove(filepath.Join(x.top, "gone")))
	open, err := os.OpenFile(filepath.Join(x.top, "open"), os.O_WRONLY, 0)
	check(t, err)
	defer open.Close()

	for _, c := range []struct {
		name     string
		expected filelist.Content
		want     string
	}{
		{"changed", seen, "has changed since"},
		{"gone", seen, "has changed since"},
		{"changed", filelist.Absent, "exists already"},
		{"open", seen, "open for writing"},
		{"db", filelist.Other, `belongs with "db-wal"`},
	} {
		if err := x.save(c.name, "mine", c.expected); !errors.Is(err, ErrChanged) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
	x.want(files{"changed": "2", "open": "1", "db": "1", "db-wal": "1"})
}

func TestSaveKeepsAccessAndLeavesNothingBehind(t *testing.T) {
	for _, mounted := range [][]string{nil, {"d/a"}} {
		x := newFixture(t, t.TempDir(), true)
		x.Mounted = mounted
		writeFiles(t, x.top, files{"d/a": "a long text", "d/a-old": "0"})
		check(t, os.Chmod(filepath.Join(x.top, "d/a"), 0o750))
		if os.Getuid() == 0 {
			check(t, os.Chown(filepath.Join(x.top, "d"), 33, 34))
			check(t, os.Chown(filepath.Join(x.top, "d/a"), 70, 71))
		}

		before, dir := x.listEntry("d/a"), x.listEntry("d")
		check(t, x.save("d/a", "short", before.Content))
		check(t, x.save("d/new", "", filelist.Absent))
		if _, err := x.ReceiveFile("d/cut", iotest.ErrReader(io.ErrUnexpectedEOF)); err == nil {
			t.Error("a broken upload was accepted")
		}

		x.want(files{"d/a": "short", "d/a-old": "0", "d/new": ""})
		if after := x.listEntry("d/a"); !after.HasSameAccess(before) {
			t.Errorf("got %+v, want the owner and the mode of %+v", after, before)
		}
		if created := x.listEntry("d/new"); created.UID != dir.UID || created.GID != dir.GID {
			t.Errorf("got %+v, want the owner of %+v", created, dir)
		}
		if names, _ := readNames(x.volume, "."); len(names) != 1 {
			t.Errorf("got %q at the volume's top, want only d", names)
		}
	}
}

func BenchmarkListOf100000Files(b *testing.B) {
	x, all := newFixture(b, b.TempDir(), true), files{}
	for i := range 100_000 {
		all[fmt.Sprint("file", i)] = ""
	}
	writeFiles(b, x.top, all)

	for b.Loop() {
		x.listEntry(".")
	}
}
