package files

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
)

// writeProject creates files that hold their own names, and folders for names that end with a slash. If a name begins
// with +, the project is a Git repository that tracks that file and ignores *.log, *.db and cache.
func writeProject(t *testing.T, names ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()

	var tracked []string
	for _, name := range names {
		name, isTracked := strings.CutPrefix(name, "+")
		if isTracked {
			tracked = append(tracked, name)
		}

		if strings.HasSuffix(name, "/") {
			check(t, os.MkdirAll(filepath.Join(dir, name), 0o700))
		} else {
			writeFile(t, filepath.Join(dir, name), name)
		}
	}

	if len(tracked) > 0 {
		runGit(t, dir, "init", "--template=")
		writeFile(t, filepath.Join(dir, ".gitignore"), "*.log\n*.db\ncache\n")
		runGit(t, dir, append([]string{"add", "--force"}, tracked...)...)
	}

	return dir
}

func writeFile(t *testing.T, file, text string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(file), 0o700))
	check(t, os.WriteFile(file, []byte(text), 0o600))
}

func runGit(t *testing.T, dir string, args ...string) {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip(err)
	}

	cmd := exec.Command("git", args...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("git %v: %v: %s", args, err, out)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stackOf returns the stack shop, whose services a, b and so on each have one bind, SOURCE or SOURCE:ro, at /t.
func stackOf(dir string, binds ...string) Stack {
	s := Stack{Name: "shop", Permissions: NewPermissions(nil, "", true)}
	for i, text := range binds {
		name, readOnly := strings.CutSuffix(text, ":ro")
		s.Binds = append(s.Binds, compose.Bind{
			Service:  string(rune('a' + i)),
			Source:   name,
			Path:     filepath.Join(dir, name),
			Target:   "/t",
			ReadOnly: readOnly,
			Position: compose.Position{File: "compose.yaml", Line: 7 + i},
		})
	}
	return s
}

// describePlan returns a line for each mount with its note, and the warnings; or the error.
func describePlan(t *testing.T, s Stack) string {
	choices, err := Plan(t.Context(), s)
	if err != nil {
		return err.Error()
	}

	var out strings.Builder
	for _, c := range choices {
		access := map[bool]string{true: "ro", false: "rw"}[c.Mount.ReadOnly]
		fmt.Fprintf(&out, "%s=%s %s %s: %s\n", c.Bind.Service, c.Mount.Type, access, c.Mount.Source, c.Note)
		for _, warning := range c.Warnings {
			fmt.Fprintln(&out, warning)
		}
	}
	return out.String()
}

func TestPlan(t *testing.T) {
	volume := mount.Mount{Type: mount.TypeVolume, Source: "shop_bind-x", Target: "/t"}
	bind := mount.Mount{Type: mount.TypeBind, Source: "/srv/x", Target: "/t"}
	copyOf := func(name string, readOnly bool) mount.Mount {
		m := mount.Mount{Type: mount.TypeImage, Source: "old", Target: "/t", ReadOnly: readOnly}
		m.ImageOptions = &mount.ImageOptions{Subpath: name}
		return m
	}
	deployed := func(m mount.Mount) func(*Stack) {
		return func(s *Stack) { s.Deployed = map[string][]mount.Mount{"a": {m}} }
	}
	inConsole := func(m mount.Mount) func(*Stack) {
		return func(s *Stack) { deployed(m)(s); s.HasNoFolder = true }
	}
	withVolumeAt := func(target string) func(*Stack) {
		mounts := []mount.Mount{{Target: "/t"}, {Type: mount.TypeVolume, Target: target}}
		return func(s *Stack) { s.Containers = map[string]swarm.ContainerSpec{"a": {Mounts: mounts}} }
	}
	withSecret := func(name string) func(*Stack) {
		return func(s *Stack) { s.SecretFiles = []string{filepath.Join(s.Binds[0].Path, name)} }
	}
	spread := func(s *Stack) { s.Spread = map[string]string{"a": "has several tasks"} }
	allowed := func(s *Stack) { s.AllowsUntracked = true }
	seeded := func(name string) mount.Mount {
		options := &mount.VolumeOptions{NoCopy: true, Subpath: filledSubpath}
		return mount.Mount{Type: mount.TypeVolume, Source: name, Target: "/t", VolumeOptions: options}
	}
	named := mount.Mount{Type: mount.TypeVolume, Source: "shop_files", Target: "/uploads"}
	besideNamed := func(volumes string, mounts ...mount.Mount) func(*Stack) {
		return func(s *Stack) {
			s.Containers = map[string]swarm.ContainerSpec{"a": {Mounts: []mount.Mount{named}}}
			s.Deployed, s.Volumes = map[string][]mount.Mount{"a": mounts}, strings.Fields(volumes)
		}
	}
	namesake := mount.Mount{Type: mount.TypeVolume, Source: "shop_bind-x", Target: "/uploads"}
	external := func(s *Stack) {
		s.Containers = map[string]swarm.ContainerSpec{"a": {Mounts: []mount.Mount{namesake}}}
	}
	besideNamesake := func(volumes string, mounts ...mount.Mount) func(*Stack) {
		return func(s *Stack) {
			besideNamed(volumes, mounts...)(s)
			external(s)
			labels := map[string]string{cluster.LabelStack: s.Name}
			s.Containers["a"].Mounts[0].VolumeOptions = &mount.VolumeOptions{Labels: labels}
		}
	}
	filled := func(isSame bool) func(*Stack) {
		return func(s *Stack) {
			s.Deployed = map[string][]mount.Mount{
				"a": {seeded("shop_files-x"), copyOf("x", true)},
			}
			s.Containers = map[string]swarm.ContainerSpec{"a": {}}
			s.HasSource = func(string, string) bool { return isSame }
		}
	}
	leftBehind := func(s *Stack) { s.Volumes = []string{"shop_bind-x"} }

	for _, c := range []struct {
		name, disk, binds string
		setUp             func(*Stack)
		want, warning     string
	}{
		{"missing, read-only", "", "x:ro", nil, "a=tmpfs ro", "/t is an empty folder"},
		{"empty, read-only", "x/", "x:ro", nil, "a=tmpfs ro", "/t is an empty folder"},
		{"missing", "", "x", nil, "a=volume rw shop_bind-x: ./x is missing: volume shop_bind-x", ""},
		{"missing file", "", "x.conf", nil, "a=volume rw", "if it is meant to be a file"},
		{"missing conf.d", "", "conf.d", nil, "a=volume rw", ""},
		{"placeholders", "+x/.gitkeep +x/README.md", "x", nil, "a=volume rw", ""},
		{"dot files", "x/.htpasswd", "x", nil, "a=volume rw", "without its .htpasswd"},
		{"dot files, read-only", "x/.htpasswd", "x:ro", nil, "a=image ro", ""},
		{"read-only", "x/f", "x:ro", nil, "a=image ro : ./x is copied, read-only", ""},
		{"tracked folder", "+x/f x/new x/a.log", "x", nil,
			"a=image rw : ./x is copied without what Git ignores (a.log); writes to it are temporary", ""},
		{"tracked file", "+x", "x", nil, "a=image rw", ""},
		{"tracked dot file", "+.x", ".x", nil, "a=image rw", ""},
		{"tracked database", "+x.db", "x.db", spread, "a=image rw",
			"./x.db looks like data, and writes to a copy are lost"},
		{"ignored database", "+f app.db", ".", spread, "a=image rw", "./app.db looks like data"},
		{"a place for uploads", "+f +uploads/.gitkeep +src/storage/f", ".", spread, "a=image rw",
			"a: ./uploads looks like"},
		{"uploads in a volume", "+f +uploads/.gitkeep", ".", withVolumeAt("/t/uploads"), "a=image rw", ""},
		{"a database's place", "+x/f", "x", func(s *Stack) { spread(s); s.Binds[0].Target = "/var/lib/x" },
			"a=image rw", "like data"},
		{"a secret's file", "x/f x/keys/db", "x:ro", withSecret("keys/db"), "a=image ro", "the secret ./x/keys/db"},
		{"an ignored secret's file", "+x/f x/a.log", "x", withSecret("a.log"), "a=image rw", ""},
		{"untracked file", "+f x", "x", nil, "a=image rw", ""},
		{"untracked database", "+f x.db", "x.db", nil, "a=image ro", "looks like data"},
		{"a name is no pattern", "+xy.db x*.db", "x*.db", nil, "a=image ro", "looks like data"},
		{"untracked folder", "+f x/f", "x", nil,
			"compose.yaml:7: error: service a: ./x may be data, as it is not tracked by Git: add :ro", ""},
		{"no repository", "x/f", "x", nil, "may be data, as it is in no Git repository", ""},
		{"data beside a placeholder", "+x/.gitkeep +x/README x/PG_VERSION", "x", nil, "may be data", ""},
		{"whiteout", "x/.wh.f", "x:ro", nil, `"x/.wh.f" marks a deleted file`, ""},
		{"required", "", "x", func(s *Stack) { s.Binds[0].MustExist = true }, "create_host_path is false", ""},

		{"a reader sees the writer's volume", "", "x:ro x", nil, "a=volume ro shop_bind-x", ""},
		{"a reader of the parent", "", "x:ro x/db", nil, "b=volume rw shop_bind-x.db",
			"./x shares no files with ./x/db"},
		{"several services with the parent", "", "x x x/db", nil, "c=volume rw shop_bind-x.db",
			"mount that where it is needed, in a or b"},
		{"a reader of a part", "", "x/db:ro x", nil, "a=tmpfs", "./x/db shares no files with ./x,"},
		{"a reader of the project's uploads", "+f +media/.gitkeep", ". media:ro", nil, "b=image ro",
			"./media shares no files with ., which is the volume shop_files"},
		{"a writer of the project's uploads", "+f +media/.gitkeep", ". media", nil, "b=volume rw",
			". shares no files with ./media,"},
		{"the project's settings", "+conf/f +media/.gitkeep", ". conf:ro", nil, "b=image ro", ""},
		{"a database beside the code", "+f +media/.gitkeep", ". data",
			func(s *Stack) { s.Binds[1].Target = "/var/lib/mysql" }, "b=volume rw", ""},
		{"a backup of the project", "+f", ".:ro db", nil, "a=image ro", ". shares no files with ./db,"},
		{"read-only code", "+f", ".:ro db", func(s *Stack) { s.Built = map[string]bool{"a": true} }, "a=image ro", ""},

		{"shared", "+x/f", "x:ro x", nil, "a=volume ro shop_files-x: ./x fills", ""},
		{"shared by replicas", "+x/f", "x:ro x",
			func(s *Stack) { s.Spread = map[string]string{"b": "has several tasks"} },
			"b=image rw", "do not see each other's writes"},
		{"settings of one service", "+x/f", "x",
			func(s *Stack) { s.NotCode = map[string]bool{"x": true} }, "a=volume rw shop_files-x", ""},
		{"code of one service", "+x/f", "x", nil, "a=image rw", ""},
		{"shared settings", "+x", "x x", nil, "a=image rw", ""},
		{"code with data", "+f +uploads/.gitkeep", ".", nil, "a=volume rw shop_files:", ""},
		{"untracked", "x/f", "x", nil, "with --allow untracked", ""},
		{"untracked and allowed", "x/f", "x", allowed, "a=volume rw shop_files-x", ""},
		{"untracked and unchanged", "x/f", "x", filled(true), "a=volume rw shop_files-x", ""},
		{"untracked and changed", "x/f", "x", filled(false), "is not as deployed", ""},
		{"a filled volume stays", "+x/f", "x", filled(false), "./x fills", ""},
		{"also without its source", "", "x", filled(false), "a=volume rw shop_files-x", "stays as it is"},
		{"and without its stack", "+x/f", "x", func(s *Stack) { s.Volumes = []string{"shop_files-x"} }, "./x fills", ""},
		{"but gives way to :ro", "+x/f", "x:ro", filled(false), "a=image ro", "whose data is kept"},

		{"a named volume has the name", "+f +a.db", ".", besideNamed(""), "a=volume rw shop_files.seeded:", ""},
		{"and is deployed", "+f +a.db", ".", besideNamed("shop_files", named), "a=volume rw shop_files.seeded:", ""},
		{"and both outlast their stack", "+f", ".", besideNamed("shop_files shop_files.seeded"),
			"a=volume rw shop_files.seeded:", ""},
		{"the other name stays", "+f", ".", deployed(seeded("shop_files.seeded")), "rw shop_files.seeded:", ""},
		{"a copy stays beside it", "+f", ".", besideNamed("shop_files", named, copyOf("_", false)), "a=image rw", ""},
		{"also without its stack", "+f", ".", besideNamed("shop_files"), "a=image rw", ""},
		{"or if the file drops it", "+f", ".", deployed(named), "a=image rw", ""},
		{"one volume for both stays", "+f", ".", besideNamed("shop_files", named, seeded("shop_files")),
			"a=volume rw shop_files:", "also a named volume"},
		{"and outlasts its stack", "+f +a.db", ".", besideNamed("shop_files"),
			"a=volume rw shop_files:", "also a named volume"},

		{"a named volume is called bind-x", "", "x", besideNamesake(""), "rename that volume", ""},
		{"and came first", "", "x", besideNamesake("shop_bind-x", namesake), "rename that volume", ""},
		{"or second", "", "x", besideNamesake("shop_bind-x", volume), "rename that volume", ""},
		{"or is external", "", "x", external, "a=volume rw shop_bind-x", ""},
		{"both stay merged", "", "x", besideNamesake("shop_bind-x", volume, namesake),
			"a=volume rw shop_bind-x", "also a named volume"},
		{"even without their stack", "", "x", besideNamesake("shop_bind-x"),
			"a=volume rw shop_bind-x", "also a named volume"},
		{"a copy stays beside bind-x", "+x/f", "x", besideNamesake("shop_bind-x", namesake, copyOf("x", false)),
			"a=image rw", ""},
		{"and so does a seeded volume", "+x/f", "x", besideNamesake("shop_bind-x shop_files-x"),
			"a=volume rw shop_files-x", ""},

		{"a volume stays", "+x/f", "x", deployed(volume), "a=volume rw shop_bind-x", "./x is not copied"},
		{"a volume outlasts its stack", "+x/f", "x", leftBehind, "a=volume rw shop_bind-x", "./x is not copied"},
		{"a volume is read", "", "x:ro", deployed(volume), "a=volume ro shop_bind-x", ""},
		{"a volume gives way to :ro", "x/f", "x:ro", deployed(volume), "a=image ro", "whose data is kept"},
		{"a volume gives way to a file", "x", "x", deployed(volume), "a=image rw", "whose data is kept"},
		{"a copy is kept", "", "x", deployed(copyOf("x", false)), "a=image rw old", "deployed copy is kept"},
		{"a kept copy stays read-only", "", "x", deployed(copyOf("x", true)), "a=image ro old", "copy is kept"},
		{"a copy is emptied", "x/", "x:ro", deployed(copyOf("x", true)), "a=tmpfs ro", "empty folder"},
		{"another source's copy is not kept", "", "x", deployed(copyOf("y", false)), "a=volume rw", ""},
		{"a file stays writable without Git", "x", "x", deployed(copyOf("x", false)), "a=image rw", ""},
		{"a bind does not become a volume", "", "x", deployed(bind), "would replace the deployed bind of /srv/x", ""},
		{"a bind does not become empty", "", "x:ro", deployed(bind), "would replace the deployed bind", ""},
		{"a bind becomes a copy", "+x/f", "x", deployed(bind), "a=image rw", "writes are not kept in /srv/x"},

		{"the console keeps a copy", "x/f", "x:ro", inConsole(copyOf("x", true)), "a=image ro old", ""},
		{"the console keeps a volume", "x", "x", inConsole(volume), "a=volume rw shop_bind-x", ""},
		{"the console keeps an empty folder", "x/f", "x:ro",
			inConsole(mount.Mount{Type: mount.TypeTmpfs, Target: "/t"}), "a=tmpfs ro", ""},
		{"the console copies nothing", "x/f", "x:ro", inConsole(mount.Mount{}), "the console has no folder", ""},
		{"the console guesses no volume", "", "x", inConsole(copyOf("y", false)), "the console has no folder", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := stackOf(writeProject(t, strings.Fields(c.disk)...), strings.Fields(c.binds)...)
			if c.setUp != nil {
				c.setUp(&s)
			}

			got := describePlan(t, s)
			warns := strings.Contains(got, "warning:")
			if !strings.Contains(got, c.want) || !strings.Contains(got, c.warning) || warns != (c.warning != "") {
				t.Errorf("got:\n%s\nwant %q, and the warning %q", got, c.want, c.warning)
			}
		})
	}
}

func TestADatabaseThatIsMountedAlone(t *testing.T) {
	for _, c := range []struct {
		name, content string
		warns         bool
	}{
		{"a.db", "", true},
		{"a.sqlite3", "SQLite format 3\x00 and its pages", true},
		{"example.com.db", "$ORIGIN example.com.", false},
		{"acme.json", "", false},
	} {
		s := stackOf(writeProject(t, "+"+c.name), c.name)
		s.Binds[0].Target = "/data/" + c.name
		writeFile(t, s.Binds[0].Path, c.content)

		got := describePlan(t, s)
		if !strings.Contains(got, "a=volume rw") || strings.Contains(got, c.name+"-wal") != c.warns {
			t.Errorf("%s: got %s, want a volume, and a warning: %t", c.name, got, c.warns)
		}
	}
}

func TestPlanWithoutGitProgram(t *testing.T) {
	dir := writeProject(t, "+x/f")
	t.Setenv("PATH", t.TempDir())

	wanted := map[string]string{"x": "no git program is installed", "x/f": "a=image rw", "x:ro": "a=image ro"}
	for bind, want := range wanted {
		if got := describePlan(t, stackOf(dir, bind)); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", bind, got, want)
		}
	}
}

func TestPlanInGitHook(t *testing.T) {
	dir := writeProject(t, "+f", "data/PG_VERSION")
	t.Setenv("GIT_DIR", filepath.Join(dir, ".git"))

	if got := describePlan(t, stackOf(dir, "data")); !strings.Contains(got, "may be data") {
		t.Errorf("got %q, want a refusal", got)
	}
}

func TestSizeLimit(t *testing.T) {
	dir := writeProject(t, "x/video")
	check(t, os.Truncate(filepath.Join(dir, "x/video"), maxSize+1e6))

	want := "compose.yaml:7: error: service a: ./x has 501MB, more than the limit of 500MB; the largest parts are video"
	if got := describePlan(t, stackOf(dir, "x:ro")); !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestVolumeDoesNotBecomeBind(t *testing.T) {
	s := stackOf("/project", "x")
	check(t, CheckBindsKept(s))

	s.Deployed = map[string][]mount.Mount{"a": {{Type: mount.TypeVolume, Source: "shop_bind-x", Target: "/t"}}}
	if err := CheckBindsKept(s); err == nil || !strings.Contains(err.Error(), "data in the volume shop_bind-x") {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestVolumeName(t *testing.T) {
	for name, want := range map[string]string{
		"data":    "shop_bind-data",
		"db/data": "shop_bind-db.data",
		"db-data": "shop_bind-db-data",
		"db.data": "shop_bind-db_data..82f99032",
		"../data": "shop_bind-_.data..2af35ddd",
		"größe":   "shop_bind-gr_e..d353a267",
	} {
		if got := volumeName("shop", name); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}
