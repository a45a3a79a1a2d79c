package refill

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/lib/datafile"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write makes files of NAME=TEXT and links of NAME=>TARGET, and removes a NAME alone.
func write(t *testing.T, dir, entries string) string {
	for entry := range strings.FieldsSeq(entries) {
		name, text, isKept := strings.Cut(entry, "=")
		file := filepath.Join(dir, name)
		check(t, os.RemoveAll(file))
		check(t, os.MkdirAll(filepath.Dir(file), 0o755))
		if target, isLink := strings.CutPrefix(text, ">"); isLink {
			check(t, os.Symlink(target, file))
		} else if isKept {
			check(t, os.WriteFile(file, []byte(text), 0o644))
		}
	}
	return dir
}

func read(t *testing.T, dir string) string {
	var entries []string
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
		if text, err := os.ReadFile(filepath.Join(dir, name)); err == nil {
			entries = append(entries, name+"="+string(text))
		}
		return err
	}))

	slices.Sort(entries)
	return strings.Join(entries, " ")
}

func TestApply(t *testing.T) {
	outside := t.TempDir()
	for _, c := range []struct {
		name, first, written, second, want string
		replaced                           int
	}{
		{"changes arrive", "a=1 b=1 d/c=1", "", "a=2 e/f=2 l=>a", "a=2 e/f=2 l=2", 0},
		{"writes stay", "a=1 b=1 c=1 d/e=1", "b=w c d/new=w", "a=2 b=1 c=1", "a=2 b=w d/new=w", 0},
		{"an edit wins, but no deletion", "a=1 b=1", "a=w b=w c=w", "a=2 c=2", "a=2 b=w c=2", 2},
		{"kinds change", "a=1 d/b=1", "d/b=w", "a/b=2 d=2", "a/b=2 d=2", 1},
		{"a removed folder returns", "d/e/a=1", "d", "d/e/a=2", "d/e/a=2", 0},
		{"a link leads nowhere", "d/a=1 d/b=1", "d=>" + outside, "d/a=2", "d/a=2", 1},
		{"databases stay", "a.db=1 b.db=1", "a.db=w", "a.db=2 a.db-wal=2 c.db=2", "a.db=w b.db=1 c.db=2", 0},
		{"unless nothing has written", "a.db=1 b.db=1", "b.db-wal=w", "a.db=2 b.db=2", "a.db=2 b.db-wal=w b.db=1", 0},
		{"also as folders", "p/PG_VERSION=1 p/b/t=1", "", "p/b/t=2 p/u=2", "p/PG_VERSION=1 p/b/t=1", 0},
		{"a damaged record", "a=1 a.db=1", "../filled.json={", "a=2 a.db=2", "a.db=1 a=2", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			volume := t.TempDir()
			_, err := Apply(t.Context(), volume, write(t, t.TempDir(), c.first), "1", nil)
			check(t, err)

			files := write(t, filepath.Join(volume, Subpath), c.written)
			report, err := Apply(t.Context(), volume, write(t, t.TempDir(), c.second), "2", nil)
			check(t, err)
			if got := read(t, files) + read(t, outside); got != c.want || len(report.SetAside) != c.replaced {
				t.Errorf("got %s with %q set aside, want %s with %d", got, report.SetAside, c.want, c.replaced)
			}
		})
	}
}

// parseSeed splits "FILES | WORDS" into the files and their note. A word is "data", ?UNTRACKED, !IGNORED or
// =RULE,RULE.
func parseSeed(text string) (files string, note *datafile.SeedNote) {
	files, words, hasNote := strings.Cut(text, "|")
	if !hasNote {
		return files, nil
	}

	note = &datafile.SeedNote{}
	for word := range strings.FieldsSeq(words) {
		switch word[0] {
		case '?':
			note.Untracked = append(note.Untracked, word[1:])
		case '!':
			note.Ignored = append(note.Ignored, word[1:])
		case '=':
			note.IgnoreFiles = map[string]string{".": strings.ReplaceAll(word[1:], ",", "\n")}
		default:
			note.IsData = true
		}
	}
	return files, note
}

// Each step writes like a container, applies a source, and has the files and the report that must result.
func TestHistories(t *testing.T) {
	type step struct{ written, source, want, report string }
	for name, steps := range map[string][]step{
		"going back undoes a fill, and going forward undoes that": {
			{"", "a=1", "a=1", "{[] [] []}"},
			{"a=w", "a=2", "a=2", "{[a] [] []}"},
			{"", "a=2", "a=2", "{[a] [] []}"},
			{"", "a=1", "a=w", "{[] [a] []}"},
			{"a=x", "a=2", "a=2", "{[a] [] []}"},
			{"a=y", "a=1", "a=x", "{[a] [a] []}"},
			{"", "a=3", "a=3", "{[a] [] []}"},
			{"", "a=2", "a=y", "{[] [a] []}"},
		},
		"a deletion leaves a written file, also when that is undone": {
			{"", "d/a=1 d/b=1 z=1", "d/a=1 d/b=1 z=1", "{[] [] []}"},
			{"d/a=w", "z=1", "d/a=w z=1", "{[] [] [d/a]}"},
			{"", "z=2", "d/a=w z=2", "{[] [] []}"},
			{"", "d/a=1 d/b=1 z=1", "d/a=w d/b=1 z=1", "{[] [] []}"},
		},
		"a file that containers have created returns, but not over newer data": {
			{"", "z=1", "z=1", "{[] [] []}"},
			{"a=w", "a=1 z=1", "a=1 z=1", "{[a] [] []}"},
			{"", "z=1", "a=w z=1", "{[] [a] []}"},
			{"", "a=1 z=1", "a=1 z=1", "{[a] [] []}"},
			{"a=x", "z=1", "a=x z=1", "{[] [] [a]}"},
		},
		"a folder returns": {
			{"", "d/a=1 d/b=1", "d/a=1 d/b=1", "{[] [] []}"},
			{"d/a=w", "d=2", "d=2", "{[d] [] [d/a]}"},
			{"", "d/a=1 d/b=1", "d/a=w d/b=1", "{[] [d] []}"},
		},
		"files that were copied from the volume into the source stay the containers'": {
			{"", "a=1", "a=1", "{[] [] []}"},
			{"a=w b=w", "a=w b=w", "a=w b=w", "{[] [] []}"},
			{"", "a=1", "a=w b=w", "{[] [] [b a]}"},
			{"a=x", "a=w b=w", "a=x b=w", "{[] [] []}"},
			{"", "a=3 b=3", "a=3 b=3", "{[a b] [] []}"},
			{"", "a=w b=w", "a=x b=w", "{[] [a b] []}"},
			{"", "a=3 b=3", "a=3 b=3", "{[a b] [] []}"},
			{"", "a=1", "a=x b=w", "{[] [b a] []}"},
			{"", "a=4", "a=4 b=w", "{[a] [] []}"},
			{"", "a=5", "a=5 b=w", "{[] [] []}"},
		},
		"also a database": {
			{"", "a.db=1", "a.db=1", "{[] [] []}"},
			{"a.db=w", "a.db=w", "a.db=w", "{[] [] []}"},
			{"", "a.db=1", "a.db=w", "{[] [] [a.db]}"},
			{"", "a.db=3", "a.db=w", "{[] [] [a.db]}"},
		},
		"imported files stay until Git has tracked and deleted them": {
			{"", "d/p=1 q=1 | data", "d/p=1 q=1", "{[] [] []}"},
			{"", "d/p=1 q=1 z=1 | ?d", "d/p=1 q=1 z=1", "{[] [] []}"},
			{"", "z=1 |", "d/p=1 z=1", "{[] [] [d/p]}"},
			{"", "d/p=1 z=2 | ?d", "d/p=1 z=2", "{[] [] []}"},
			{"", "y=1 |", "d/p=1 y=1", "{[] [] [d/p]}"},
		},
		"an import deletes nothing, and its rollback only what it has added": {
			{"", "p=1", "p=1", "{[] [] []}"},
			{"", "q=1 | data", "p=1 q=1", "{[] [] [p]}"},
			{"", "p=1 q=1 r=1 | data", "p=1 q=1 r=1", "{[] [] []}"},
			{"", "q=1 | data", "p=1 q=1", "{[] [] [p]}"},
		},
		"what Git ignores is not deleted, but code is, even if it was never committed": {
			{"", "a=1 m/p=1 new=1 z=1 | ?new", "a=1 m/p=1 new=1 z=1", "{[] [] []}"},
			{"", "z=1 | !m", "m/p=1 z=1", "{[] [] [m/p]}"},
		},
		"nor from a clone that never had it, unless it is code in a folder that Git still tracks": {
			{"", "a=1 k.py=1 m/p=1 v/a.py=1 v/b.py=1 |", "a=1 k.py=1 m/p=1 v/a.py=1 v/b.py=1", "{[] [] []}"},
			{"", "m/.keep=1 v/a.py=1 | =m/,v,k.py", "k.py=1 m/.keep=1 m/p=1 v/a.py=1", "{[] [] [m/p k.py]}"},
		},
		"or code of a kind that is committed in spite of a pattern": {
			{"", "a.conf=1 b.conf=1 x-1.jar=1 |", "a.conf=1 b.conf=1 x-1.jar=1", "{[] [] []}"},
			{"", "a.conf=1 x-2.jar=1 | =*.jar,*.conf", "a.conf=1 x-2.jar=1", "{[] [] []}"},
		},
		"which says nothing of uploads, or of another pattern": {
			{"", "a.js=1 m/p.py=1 p.jpg=1 |", "a.js=1 m/p.py=1 p.jpg=1", "{[] [] []}"},
			{"", "b.js=1 logo.jpg=1 m/.keep=1 | =*.jpg,m/*,a.js,b.js",
				"a.js=1 b.js=1 logo.jpg=1 m/.keep=1 m/p.py=1 p.jpg=1", "{[] [] [p.jpg m/p.py a.js]}"},
		},
		"an import leaves what containers have written, until the folder has had that": {
			{"", "a=1 z.py=1 | data", "a=1 z.py=1", "{[] [] []}"},
			{"a=w b=w", "a=2 b=2 z.py=2 | data", "a=w b=w z.py=2", "{[] [] [a b]}"},
			{"", "a=w z.py=2 | data", "a=w b=w z.py=2", "{[] [] []}"},
			{"", "a=3 z.py=2 | data", "a=3 b=w z.py=2", "{[a] [] []}"},
		},
		"an import leaves a database of several files whole, as of Redis": {
			{"", "d/1.aof=1 d/list=1 z=1 | data", "d/1.aof=1 d/list=1 z=1", "{[] [] []}"},
			{"d/1.aof=w", "d/2.aof=2 d/list=2 z=2 | data",
				"d/1.aof=w d/list=1 z=2", "{[] [] [d/1.aof d/2.aof d/list]}"},
			{"", "d/2.aof=3 d/list=2 z=2 | data", "d/1.aof=w d/list=1 z=2", "{[] [] [d/2.aof]}"},
			{"", "d/3.aof=3 d/list=3 z=2 | data", "d/1.aof=w d/list=1 z=2", "{[] [] [d/3.aof d/list]}"},
		},
		"also if both sides have moved on, as with LevelDB": {
			{"", "1.log=1 CURRENT=1 | data", "1.log=1 CURRENT=1", "{[] [] []}"},
			{"1.log 2.log=w CURRENT=w", "3.log=3 CURRENT=3 | data", "2.log=w CURRENT=w", "{[] [] [3.log CURRENT]}"},
			{"", "4.log=4 CURRENT=4 | data", "2.log=w CURRENT=w", "{[] [] [4.log CURRENT]}"},
		},
		"or if the user's Redis has started afresh": {
			{"", "1.base.rdb=1 1.incr.aof=1 | data", "1.base.rdb=1 1.incr.aof=1", "{[] [] []}"},
			{"1.incr.aof=w", "1.base.rdb=2 1.incr.aof=1 | data", "1.base.rdb=1 1.incr.aof=w", "{[] [] [1.base.rdb]}"},
		},
		"and on the way back": {
			{"", "1.aof=1 list=1 | data", "1.aof=1 list=1", "{[] [] []}"},
			{"", "2.aof=2 list=2 | data", "1.aof=1 2.aof=2 list=2", "{[] [] [1.aof]}"},
			{"2.aof=w", "1.aof=1 list=1 | data", "1.aof=1 2.aof=w list=2", "{[] [] [2.aof list]}"},
		},
		"or has no index with a fixed name, as with Lucene": {
			{"", "i/_0.si=1 i/segments_9=1 z=1 | data", "i/_0.si=1 i/segments_9=1 z=1", "{[] [] []}"},
			{"i/segments_9 i/segments_a=w", "i/_0.si=1 i/segments_b=2 z=2 | data",
				"i/_0.si=1 i/segments_a=w z=2", "{[] [] [i/segments_b]}"},
			{"", "i/_0.si=1 i/segments_c=3 z=2 | data", "i/_0.si=1 i/segments_a=w z=2", "{[] [] [i/segments_c]}"},
		},
		"or was created on both sides": {
			{"", "app.py=1 | data", "app.py=1", "{[] [] []}"},
			{"i/a=w i/lock=1", "app.py=2 i/b=2 i/lock=1 | data", "app.py=2 i/a=w i/lock=1", "{[] [] [i/b]}"},
			{"", "app.py=2 i/c=3 i/lock=1 | data", "app.py=2 i/a=w i/lock=1", "{[] [] [i/c]}"},
		},
		"or is changed in place, until the user's folder has had the writes": {
			{"", "keys=1 rows=1 | data", "keys=1 rows=1", "{[] [] []}"},
			{"rows=w", "keys=2 rows=2 | data", "keys=1 rows=w", "{[] [] [keys rows]}"},
			{"", "keys=3 rows=w | data", "keys=3 rows=w", "{[] [] []}"},
		},
		"code and settings without Git arrive beside any state": {
			{"", "c/a.yml=1 run=1 src/a.js=1 state=1 | data", "c/a.yml=1 run=1 src/a.js=1 state=1", "{[] [] []}"},
			{"c/id=w state=w", "c/a.yml=2 run=2 src/a.js=2 state=2 | data",
				"c/a.yml=2 c/id=w run=2 src/a.js=2 state=w", "{[] [] [state]}"},
		},
		"code without Git arrives beside its database and its logs": {
			{"", "1.log=1 a.db=1 code=1 | data", "1.log=1 a.db=1 code=1", "{[] [] []}"},
			{"1.log=w a.db=w", "1.log=2 2.log=2 a.db=2 code=2 | data",
				"1.log=w 2.log=2 a.db=w code=2", "{[] [] [a.db 1.log]}"},
			{"", "2.log=2 code=3 new=3 | data", "1.log=w 2.log=2 a.db=w code=3 new=3", "{[] [] [a.db 1.log]}"},
		},
		"numbered uploads are no database": {
			{"", "1.jpg=1 logo=1 | data", "1.jpg=1 logo=1", "{[] [] []}"},
			{"1.jpg 2.jpg=w", "3.jpg=3 logo=1 | data", "2.jpg=w 3.jpg=3 logo=1", "{[] [] []}"},
			{"", "3.jpg=3 4.jpg=4 logo=2 | data", "2.jpg=w 3.jpg=3 4.jpg=4 logo=2", "{[] [] []}"},
		},
		"a database follows the source until it is used": {
			{"", "a.db=1", "a.db=1", "{[] [] []}"},
			{"", "a.db=2", "a.db=2", "{[] [] []}"},
			{"a.db-wal=w", "a.db=3", "a.db-wal=w a.db=2", "{[] [] [a.db]}"},
			{"a.db-wal", "a.db=4", "a.db=4", "{[] [] []}"},
			{"a.db=w", "a.db=5", "a.db=w", "{[] [] [a.db]}"},
			{"", "a.db=4", "a.db=w", "{[] [] []}"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			volume := t.TempDir()
			for _, s := range steps {
				files := write(t, filepath.Join(volume, Subpath), s.written)
				source, note := parseSeed(s.source)
				report, err := Apply(t.Context(), volume, write(t, t.TempDir(), source), s.source, note)
				check(t, err)

				got, gotReport := read(t, files), strings.ReplaceAll(fmt.Sprint(report), Subpath+"/", "")
				if got != s.want || gotReport != s.report {
					t.Fatalf("after %+v: got %s with the report %s", s, got, gotReport)
				}
			}
		})
	}
}

// endingContext is canceled once it has been asked a number of times.
type endingContext struct {
	context.Context
	cancel context.CancelFunc
	left   int
}

func (c *endingContext) Err() error {
	if c.left--; c.left < 0 {
		c.cancel()
	}
	return c.Context.Err()
}

func TestAnInterruptedFillLosesNothing(t *testing.T) {
	sources := map[string]string{"1": "a=1 b=1 c=1 d=1", "2": "a=2 b=2 e=2"}
	const written = "a=w b=1 c=w d=1"

	for _, c := range []struct{ versions, want string }{
		{"2! 1", written},
		{"2! 2", "a=2 b=2 c=w e=2"},
		{"2! 2 1", written},
		{"2 1! 1", written},
		{"2 1! 2 1", written},
	} {
		for steps, wasInterrupted := 0, true; wasInterrupted; steps++ {
			volume := t.TempDir()
			_, err := Apply(t.Context(), volume, write(t, t.TempDir(), sources["1"]), "1", nil)
			check(t, err)
			files := write(t, filepath.Join(volume, Subpath), "a=w c=w")

			for word := range strings.FieldsSeq(c.versions) {
				version, ends := strings.CutSuffix(word, "!")
				source := write(t, t.TempDir(), sources[version])
				if !ends {
					_, err = Apply(t.Context(), volume, source, version, nil)
					check(t, err)
					continue
				}

				ctx, cancel := context.WithCancel(t.Context())
				_, err = Apply(&endingContext{ctx, cancel, steps}, volume, source, version, nil)
				wasInterrupted = err != nil
				cancel()
			}

			if got := read(t, files); got != c.want {
				t.Errorf("%s, ended after %d steps: got %s, want %s", c.versions, steps, got, c.want)
			}
		}
	}
}

func TestAnInterruptedFillRemembersWhoseFilesAre(t *testing.T) {
	for _, versions := range []string{"2! 1", "2 3! 1", "2 3 2! 1", "2 3 1! 2 1"} {
		sources := map[string]string{"1": "a=1 z=1", "2": "a=w b=w z=2", "3": "a=3 b=3 z=3"}
		for steps, wasInterrupted := 0, true; wasInterrupted; steps++ {
			volume := t.TempDir()
			_, err := Apply(t.Context(), volume, write(t, t.TempDir(), sources["1"]), "1", nil)
			check(t, err)
			files := write(t, filepath.Join(volume, Subpath), "a=w b=w")

			for word := range strings.FieldsSeq(versions) {
				version, ends := strings.CutSuffix(word, "!")
				ctx, cancel := context.WithCancel(t.Context())
				if ends {
					ctx = &endingContext{ctx, cancel, steps}
				}

				_, err = Apply(ctx, volume, write(t, t.TempDir(), sources[version]), version, nil)
				cancel()
				if ends {
					wasInterrupted = err != nil
				} else {
					check(t, err)
				}
			}

			if got, want := read(t, files), "a=w b=w z=1"; got != want {
				t.Errorf("%s, ended after %d steps: got %s, want %s", versions, steps, got, want)
			}
		}
	}
}

func TestAFillDestroysNothingAtOnce(t *testing.T) {
	volume := t.TempDir()
	trash := filepath.Join(volume, "trash")
	fill := func(source, want string) {
		t.Helper()
		_, err := Apply(t.Context(), volume, write(t, t.TempDir(), source), source, nil)
		check(t, err)

		var got []string
		folders, _ := os.ReadDir(trash)
		for _, folder := range folders {
			got = append(got, read(t, filepath.Join(trash, folder.Name(), Subpath)))
		}
		if strings.Join(got, ", ") != want {
			t.Fatalf("after %s: the trash has %q, want %s", source, got, want)
		}
	}

	fill("a=1 d/b=1 z=1", "")
	write(t, trash, "20010203T040506.000000/files/expired=1")
	fill("a=2 z=1", "a=1 d/b=1")
	fill("a=3 z=1", "a=1 d/b=1, a=2")

	oldest, err := filepath.Glob(filepath.Join(trash, "*", Subpath, "d/b"))
	check(t, err)
	check(t, os.Truncate(oldest[0], 1<<30))
	fill("a=4 z=1", "a=2, a=3")
}

func TestModesFollowOnlyChangesOfTheSource(t *testing.T) {
	volume, source := t.TempDir(), write(t, t.TempDir(), "d/key=1 other=1")
	want := func(name string, mode fs.FileMode) {
		t.Helper()
		info, err := os.Stat(filepath.Join(volume, Subpath, name))
		check(t, err)
		if got := info.Mode().Perm(); got != mode {
			t.Errorf("%s: got %o, want %o", name, got, mode)
		}
	}

	check(t, os.Chmod(filepath.Join(source, "d"), 0o777))
	_, err := Apply(t.Context(), volume, source, "1", nil)
	check(t, err)
	want("d", 0o777)

	check(t, os.Chmod(filepath.Join(volume, Subpath, "other"), 0o660))
	check(t, os.Chmod(filepath.Join(source, "d"), 0o755))
	check(t, os.Chmod(filepath.Join(source, "d/key"), 0o400))
	_, err = Apply(t.Context(), volume, source, "2", nil)
	check(t, err)
	want("d", 0o755)
	want("d/key", 0o400)
	want("other", 0o660)
}

func TestAChmodIsNoWrite(t *testing.T) {
	volume := t.TempDir()
	_, err := Apply(t.Context(), volume, write(t, t.TempDir(), "a.db=1 changed=1 deleted=1 written=1"), "1", nil)
	check(t, err)

	files := write(t, filepath.Join(volume, Subpath), "written=w")
	for _, name := range []string{"a.db", "changed", "deleted", "written"} {
		check(t, os.Chmod(filepath.Join(files, name), 0o775))
	}

	report, err := Apply(t.Context(), volume, write(t, t.TempDir(), "a.db=2 changed=2"), "2", nil)
	check(t, err)

	const want = "a.db=2 changed=2 written=w {[] [] [files/written]}"
	if got := fmt.Sprint(read(t, files), " ", report); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
