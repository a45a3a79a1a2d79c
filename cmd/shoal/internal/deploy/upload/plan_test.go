package upload

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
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
	s := Stack{
		Name:        "shop",
		Dir:         filepath.ToSlash(dir),
		Specs:       map[string]swarm.ServiceSpec{},
		HasWrites:   func(context.Context, *Folder) bool { return false },
		Permissions: NewPermissions(nil, "", true),
		Progress:    progress.New(streams.NewOut(io.Discard), io.Discard),
	}
	for i, text := range binds {
		name, readOnly := strings.CutSuffix(text, ":ro")
		service := string(rune('a' + i))
		s.Specs[service] = swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{}}}
		s.Binds = append(s.Binds, compose.Bind{
			Service:  service,
			Source:   name,
			Path:     filepath.Join(dir, name),
			Target:   "/t",
			ReadOnly: readOnly,
			Position: compose.Position{File: "compose.yaml", Line: 7 + i},
		})
	}
	return s
}

// describePlan returns a line for each bind, with its mounts, the files that it brings, and its warnings or its error.
func describePlan(t *testing.T, s Stack) string {
	choices, _ := Plan(t.Context(), s)

	var lines []string
	for _, c := range choices {
		if c.Err != nil {
			lines = append(lines, c.Err.Error())
			continue
		}

		words := []string{c.Bind.Service + "=" + string(c.Mount.Type)}
		for _, m := range slices.Concat([]mount.Mount{c.Mount}, c.nestedMounts) {
			if m.Type == mount.TypeVolume {
				words = append(words, path.Join(m.Source, m.VolumeOptions.Subpath)+":"+m.Target)
			} else if m.Source != "" {
				words = append(words, m.Source)
			}
		}

		listings := []*hashedListing{c.copied}
		for _, f := range c.Folders {
			listings = append(listings, f.files)
		}
		for _, l := range slices.DeleteFunc(listings, func(l *hashedListing) bool { return l == nil }) {
			var names []string
			for _, e := range l.tree.Entries {
				names = append(names, e.Path)
			}
			words = append(words, l.Source+"["+strings.Join(names, " ")+"]")
		}
		lines = append(lines, strings.Join(slices.Concat(words, c.Warnings), " "))
	}
	return strings.Join(lines, "\n")
}

func TestPlan(t *testing.T) {
	bare := cluster.Folder{Path: "x", Volume: "shop_bind-x", Subpath: "."}
	usual := cluster.Folder{Path: "x", Volume: "shop_files-x", Subpath: "."}
	writableCopy := cluster.CopyMount("x", "old", "/t")
	writableCopy.ReadOnly = false
	named := func(name string) mount.Mount {
		options := &mount.VolumeOptions{Labels: map[string]string{cluster.LabelStack: "shop"}}
		return mount.Mount{Type: mount.TypeVolume, Source: name, Target: "/t/n", VolumeOptions: options}
	}

	type edit = func(*Stack)
	exists := func(name string) edit {
		return func(s *Stack) { s.Volumes = append(s.Volumes, cluster.VolumeStatus{Name: name}) }
	}
	deployed := func(service string, m mount.Mount) edit {
		return func(s *Stack) {
			if s.Deployed == nil {
				s.Deployed = map[string][]mount.Mount{}
			}
			s.Deployed[service] = append(s.Deployed[service], m)
			if m.Type == mount.TypeVolume {
				exists(m.Source)(s)
			}
		}
	}
	mounts := func(service string, f cluster.Folder) edit {
		return deployed(service, f.Mount("shop", "/t", false, false))
	}
	remembers := func(f cluster.Folder) edit {
		return func(s *Stack) { s.Before.Folders = append(s.Before.Folders, f); exists(f.Volume)(s) }
	}
	declares := func(m mount.Mount) edit {
		return func(s *Stack) { s.Specs["a"].TaskTemplate.ContainerSpec.Mounts = []mount.Mount{m} }
	}
	replicated := func(labels map[string]string) edit {
		return func(s *Stack) {
			spec := s.Specs["a"]
			spec.Mode.Replicated, spec.Labels = &swarm.ReplicatedService{Replicas: new(uint64(2))}, labels
			s.Specs["a"] = spec
		}
	}
	answers := func(yes bool) edit {
		return func(s *Stack) { s.Ask = func(context.Context, string, string) (bool, error) { return yes, nil } }
	}
	written := func(s *Stack) { s.HasWrites = func(context.Context, *Folder) bool { return true } }
	inConsole := func(s *Stack) { s.HasNoFolder = true }

	for _, c := range []struct {
		name, files, binds string
		edits              []edit
		// want is the whole plan, or else a part of it that ends in "…".
		want string
	}{
		{"a read-only folder", "+x/f x/a.log", "x:ro", nil, "a=image x[a.log f]"},
		{"a missing read-only folder", "", "x:ro", nil, "is missing or empty, so /t is an empty folder…"},
		{
			"a copy that is missing here", "", "x:ro", []edit{deployed("a", cluster.CopyMount("x", "old", "/t"))},
			"a=image old …",
		},
		{"a missing folder", "", "x x:ro", nil, "a=volume shop_files-x/files:/t\nb=volume shop_files-x/files:/t"},
		{"an empty folder", "x/", "x", nil, "a=volume shop_files-x/files:/t"},
		{"a folder without Git", "x/f x/a.db", "x", nil, "a=volume shop_files-x/files:/t x[a.db f]"},
		{"a file, whatever Git says", "+f x.db", "x.db", nil, "a=volume shop_files-x_db..98b522fd/files:/t x.db[x.db]"},
		{"the project", "+f", ".", nil, "a=volume shop_files/files:/t .[.gitignore f]"},
		{"newly read-only", "x/f", "x:ro", []edit{mounts("a", usual)}, "a=image x[f] …"},
		{
			"newly read-only, with a container's writes", "x/f", "x:ro", []edit{mounts("a", usual), written},
			"a=volume shop_files-x/files:/t x[f]",
		},

		{"another repository", "x/p/.git/HEAD", "x", nil, "Git ignores (./x/p/.git): to send them…"},
		{"another repository to leave", "x/p/.git/HEAD", "x", []edit{answers(false)}, "a=volume shop_files-x/files:/t x[p]"},
		{
			"another repository to send", "+f p/.git/HEAD", ".", []edit{answers(true)},
			"a=volume shop_files/files:/t .[.gitignore f p p/.git p/.git/HEAD]",
		},
		{"ignored files", "+x/f x/a.db", "x", nil, "Git ignores (./x/a.db): to send them, add --allow untracked…"},
		{"an ignored folder", "+f cache/a", "cache", nil, "./cache has files that Git ignores (./cache)…"},
		{"an empty ignored folder", "+x/f x/cache/", "x", nil, "a=volume shop_files-x/files:/t x[cache f]"},
		{"ignored files to send", "+x/f x/a.db", "x", []edit{answers(true)}, "a=volume shop_files-x/files:/t x[a.db f]"},
		{"ignored files to leave", "+x/f x/a.db", "x", []edit{answers(false)}, "a=volume shop_files-x/files:/t x[f]"},
		{
			"an ignored folder to leave", "+f cache/a", "cache", []edit{answers(false)},
			"a=volume shop_files-cache/files:/t",
		},
		{
			"a stored answer", "+x/f x/a.db", "x",
			[]edit{remembers(cluster.Folder{Path: "x", Volume: usual.Volume, Subpath: ".", SendsIgnored: new(false)})},
			"a=volume shop_files-x/files:/t x[f]",
		},
		{
			"files ignore", "x/f x/g", "x", []edit{func(s *Stack) { s.Before.Ignored = []string{"x/g"} }},
			"a=volume shop_files-x/files:/t x[f]",
		},

		{
			"a reader in a writer", "x/f x/y/g", "x x/y:ro", nil,
			"a=volume shop_files-x/files:/t x[f] x/y[g]\nb=volume shop_files-x/files/y:/t x/y[g]",
		},
		{
			"a writer in a reader", "x/f", "x:ro x/y", nil,
			"a=image shop_files-x.y/files:/t/y x[f]\nb=volume shop_files-x.y/files:/t",
		},
		{
			"a writer that another mount hides", "x/f", "x:ro x/n", []edit{declares(named("other"))},
			"a=image x[f]\nb=volume shop_files-x.n/files:/t",
		},
		{
			"a writer behind a profile", "", "x:ro",
			[]edit{func(s *Stack) { s.InactiveBinds = []compose.Bind{{Source: "x"}} }},
			"a=volume shop_files-x/files:/t",
		},
		{
			"a writer that has left the files", "x/f", "x:ro", []edit{mounts("z", usual)},
			"a=volume shop_files-x/files:/t x[f]",
		},
		{"all mounts become read-only", "x/f", "x:ro", []edit{mounts("a", usual)}, "a=image x[f] …"},
		{"the volume has the only files", "", "x:ro", []edit{mounts("a", bare)}, "a=volume shop_bind-x:/t"},

		{"a first file", "x/f", "x", []edit{mounts("a", bare)}, "a=volume shop_bind-x:/t x[f]"},
		{"after down", "", "x", []edit{exists(usual.Volume)}, "a=volume shop_files-x/files:/t"},
		{"a narrower mount", "", "x/y", []edit{remembers(bare)}, "a=volume shop_bind-x/y:/t"},
		{"a narrower mount than in 0.7.0", "", "x/y", []edit{mounts("a", usual)}, "a=volume shop_files-x/files/y:/t"},
		{"a new parent", "f", ".", []edit{remembers(bare)}, "a=volume shop_files/files:/t shop_bind-x:/t/x .[f]"},
		{
			"a parent that has not shown the data", "f", ".:ro x",
			[]edit{deployed("a", cluster.CopyMount(".", "old", "/t")), mounts("b", bare)},
			"./ would show the data of ./x at /t/x, as it does under Compose: mount less, or add --allow data…",
		},
		{"a writable copy", "", "x", []edit{deployed("a", writableCopy)}, "a=volume shop_files-x/files:/t"},

		{"a named volume files", "f", ".", []edit{declares(named("shop_files"))}, "a=volume shop_files.seeded/files:/t .[f]"},
		{"a named volume bind-x", "", "x", []edit{declares(named(bare.Volume))}, "a=volume shop_files-x/files:/t"},

		{"replicas", "x/f", "x", []edit{replicated(nil)}, "but a has several tasks: add :ro if nothing writes there…"},
		{"replicas that read", "x/f", "x:ro x", []edit{replicated(nil)}, "a=volume shop_files-x/files:/t x[f]…"},
		{
			"replicas that may share", "", "x", []edit{replicated(map[string]string{cluster.LabelOverlap: "true"})},
			"a=volume shop_files-x/files:/t",
		},
		{"replicas that have the volume", "", "x", []edit{replicated(nil), mounts("a", bare)}, "a=volume shop_bind-x:/t"},
		{"replicas with copies", "", "x", []edit{replicated(nil), deployed("a", writableCopy)}, "has several tasks…"},

		{"a new path in the console", "x/f", "x", []edit{inConsole}, "the console has no folder…"},
		{
			"a deployed path in the console", "x/f", "x", []edit{inConsole, mounts("a", usual)},
			"a=volume shop_files-x/files:/t",
		},
		{
			"a host folder", "", "x", []edit{deployed("a", mount.Mount{Type: mount.TypeBind, Source: "/srv/x", Target: "/t"})},
			"would replace the deployed bind of /srv/x…",
		},
		{
			"a secret", "x/key", "x", []edit{func(s *Stack) { s.SecretFiles = []string{s.localPath("x/key")} }},
			"lies unencrypted on the nodes, and holds the secret ./x/key…",
		},
		{
			"a withheld file", "x/.env", "x:ro", []edit{func(s *Stack) { s.Withheld = []string{s.localPath("x/.env")} }},
			"would give .env to the preview…",
		},
		{"create_host_path", "", "x", []edit{func(s *Stack) { s.Binds[0].MustExist = true }}, "create_host_path is false…"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := stackOf(writeProject(t, strings.Fields(c.files)...), strings.Fields(c.binds)...)
			for _, edit := range c.edits {
				edit(&s)
			}

			part, isPart := strings.CutSuffix(c.want, "…")
			if got := describePlan(t, s); got != c.want && (!isPart || !strings.Contains(got, part)) {
				t.Errorf("got:\n%s\nwant:\n%s", got, c.want)
			}
		})
	}
}

func TestADatabaseThatIsMountedAlone(t *testing.T) {
	for content, warns := range map[string]bool{"SQLite format 3\x00 and its pages": true, "$ORIGIN example.com.": false} {
		s := stackOf(writeProject(t, "a.db"), "a.db")
		writeFile(t, s.Binds[0].Path, content)

		if got := describePlan(t, s); strings.Contains(got, "WAL mode") != warns {
			t.Errorf("%q: got %s, want a warning: %t", content, got, warns)
		}
	}
}

func TestPlanWithoutGitProgram(t *testing.T) {
	dir := writeProject(t, "+x/f")
	t.Setenv("PATH", t.TempDir())

	wanted := map[string]string{"x": "no git program is installed", "x/f": "a=volume", "x:ro": "a=image"}
	for bind, want := range wanted {
		if got := describePlan(t, stackOf(dir, bind)); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", bind, got, want)
		}
	}
}

func TestPlanInGitHook(t *testing.T) {
	dir := writeProject(t, "+f", "data/a.db")
	t.Setenv("GIT_DIR", filepath.Join(dir, ".git"))

	if got := describePlan(t, stackOf(dir, "data")); !strings.Contains(got, "Git ignores (./data)") {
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
		if got, _, _ := nameVolumes("shop", name); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}
