package compose

import (
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/text/encoding/unicode"

	"shoal.dev/shoal/internal/cluster"
)

// importFile stores a file of the working directory in o.Stored, as the swarm would.
func importFile(o *Options, path string) (warnings string, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}

	change, list, err := EnvImport{Stack: "shop", Path: path, Data: data}.Parse(*o)
	if err == nil {
		o.Stored.VariableSet, err = o.Stored.Apply(change, "", time.Time{})
	}
	return strings.Join(list, "\n"), err
}

func TestImportKeepsTheMeaningOrNamesTheDifference(t *testing.T) {
	const one = "-- 1.yaml --\nservices: {web: {image: x, env_file: %s}}\n"
	const two = "-- 1.yaml --\nservices: {api: {image: x, env_file: [a.env, web.env]}, web: {image: x, env_file: %s}}\n"
	web, rawDotEnv := fmt.Sprintf(one, "web.env")+"-- web.env --\n", fmt.Sprintf(one, "[{path: .env, format: raw}]")
	afterA := fmt.Sprintf(one, "[a.env, web.env]") + "-- a.env --\nH=1\n-- web.env --\n"

	// The shell has USER=alice. want is what is stored afterwards, once H=new is stored for the file in sets.
	for _, c := range []struct{ name, project, imports, sets, want, message string }{
		{"a reference", web + "H=1\nU=$H/u\nQ='$H'\nE=\"\\$H$$H\"", "web.env", "web.env",
			"E=$H$H H=new Q=$H U=new/u", ""},
		{"an earlier file", afterA + "U=${H}/u", "a.env web.env", "a.env", "H=new U=new/u", ""},
		{"an earlier file that stays local", afterA + "U=$H", "web.env", "", "U=1", "takes H from a.env"},
		{"another order", web + "U=$H\n-- .env --\nH=1", "web.env .env", ".env", "H=new U=new", "from .env"},
		{"a default", web + "U=${H:-none}", "web.env", ".env", "H=new U=new", ""},
		{"a later line", web + "U=${H:-1}\nH=1", "web.env", "web.env", "H=new U=1", ""},
		{"a line that is replaced", web + "H=1\nU=$H\nH=1", "web.env", "web.env", "H=new U=1", "U is stored as plain"},
		{"a line that grows", web + "H=1\nU=$H\nU=$U/u", "web.env", "web.env", "H=new U=1/u", "U is stored as"},
		{"a .env that is read twice", fmt.Sprintf(one, ".env") + "-- .env --\nA=$H\nU=$A/u\nH=1", ".env", "",
			"A=1 H=1 U=/u", "U is stored as plain"},
		{"an unset reference", web + "P=pa$secret", "web.env", "", "P=pa", "P refers to an unset variable"},
		{"the raw format", rawDotEnv + "-- .env --\nPW=ab$$cd #1\nDb:Name=a", ".env", "", "Db:Name=a PW=ab$$cd #1", ""},
		{"no valid syntax", web + "P='a$$", "web.env", "", "", "web.env: line 1 is not a valid"},
		{"a required variable", web + "A=1\nP=${KEY:?secret}", "web.env", "", "", "line 2 requires the variable KEY"},
		{"an invalid .env", web + "U=$H\n-- .env --\nH=1\nP='secret", "web.env", "", "", ".env: line 2 is not"},
		{"an invalid earlier file", afterA + "U=$H\n-- a.env --\nH='1", "web.env", "", "", "a.env: line 1 is not"},
		{"the shell and the file", web + "USER=app\nU=$USER@db", "web.env", "", "U=app@db USER=app",
			"does not use USER from your shell, so the next deploy changes U"},
		{"only the shell", web + "U=$USER@db", "web.env", "", "U=alice@db", "takes USER from your shell"},
		{"only a name", web + "USER", "web.env", "", "USER=alice", "takes USER from your shell"},
		{"only a name, raw", rawDotEnv + "-- .env --\nUSER", ".env", "", "USER=alice", "takes USER from your shell"},
		{"a default for the shell", fmt.Sprintf(one, "[]") + "-- .env --\nUSER=${USER:-app}", ".env", "", "USER=alice",
			"takes USER from your shell"},
		{"an included project", "-- 1.yaml --\ninclude: [{path: i.yaml, env_file: [a.env, b.env]}]\n" +
			"-- i.yaml --\nservices: {web: {image: $U}}\n-- a.env --\nH=1\n-- b.env --\nU=x$H", "a.env b.env", "a.env",
			"H=new U=xnew", ""},

		{"two services disagree", fmt.Sprintf(two, "web.env") + "-- a.env --\nH=1\n-- web.env --\nU=${H:-secret}",
			"web.env", "", "", "service api and service web get different values for U"},
		{"two formats disagree", "-- 1.yaml --\nservices: {web: {image: $P, env_file: [{path: .env, format: raw}]}}\n" +
			"-- .env --\nP=secret #1", ".env", "", "", "service web and the placeholders get different values for P"},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := Options{Files: writeProject(t, c.project), Env: map[string]string{"USER": "alice"}}
			o.IsComposeMode = true
			messages := ""
			for path := range strings.FieldsSeq(c.imports) {
				warnings, err := importFile(&o, path)
				if messages += warnings; err != nil {
					messages += err.Error()
				}
			}

			isExpected := strings.Contains(messages, c.message) && (c.message != "" || messages == "")
			if !isExpected || strings.Contains(messages, "secret") || strings.Contains(messages, "alice") {
				t.Errorf("got the messages %q, want %q and no value", messages, c.message)
			}

			if c.sets != "" {
				storeValues(t, &o, c.sets, map[string]string{"H": "new"})
			}
			var stored []string
			for _, v := range o.Stored.Variables {
				stored = append(stored, v.Name+"="+v.Value)
			}
			if got := strings.Join(slices.Sorted(slices.Values(stored)), " "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// Each of these took seconds or minutes. The number of allocations shows that without a clock.
func TestImportDoesLittleWorkForLargeFiles(t *testing.T) {
	var many strings.Builder
	for i := range 100_000 {
		fmt.Fprintf(&many, "V%d=\n", i)
	}

	for content, want := range map[string]string{
		many.String():                            "500 variables, not 100000",
		"A=" + strings.Repeat("${U}", 5000):      "A refers to an unset variable",
		"A=" + strings.Repeat("${U:-x}", 5000):   "more than 200 references",
		"A=" + strings.Repeat("${U:-x}", 20_000): "can store 64 KiB",
	} {
		got := ""
		allocations := testing.AllocsPerRun(1, func() {
			_, warnings, err := EnvImport{Data: []byte(content)}.Parse(Options{})
			got = fmt.Sprint(warnings, err)
		})
		if !strings.Contains(got, want) || int(allocations) > 50*len(content) {
			t.Errorf("%.20q: got %q after %.0f allocations, want %q", content, got, allocations, want)
		}
	}
}

func TestABuildUsesTheDependentsOfAVariable(t *testing.T) {
	o := Options{Files: writeProject(t, "-- 1.yaml --\nservices: {web: {build: {context: ., args: [URL]}}}\n"+
		"-- .env --\nH=1\nURL=$H/u")}
	if _, err := importFile(&o, ".env"); err != nil {
		t.Fatal(err)
	}

	old, change := o.Stored, cluster.VariableChange{Set: map[string]string{"H": "2"}}
	storeValues(t, &o, "", change.Set)
	change.Dependents = old.ListDependents(change, o.Stored.VariableSet)
	if s := loadWithEnv(t, o, ""); !slices.ContainsFunc(change.AffectedNames(), s.Builds()[0].UsesVariable) {
		t.Errorf("the build uses none of %v, want URL", change.AffectedNames())
	}
}

func TestAReferenceDoesNotHideAnOperatorsValue(t *testing.T) {
	o := Options{Files: writeProject(t, "-- 1.yaml --\nservices: {web: {image: x, env_file: [$F]}}\n"+
		"-- .env --\nF=${V:-.}/own.env\n-- twice.env --\nA=$F\nA=$A$F")}
	if _, err := importFile(&o, ".env"); err != nil {
		t.Fatal(err)
	}

	storeAsOperator(t, &o, "V", "..")
	if _, err := Load("shop", o, io.Discard); !strings.Contains(fmt.Sprint(err), "anna has stored V") {
		t.Errorf("got the error %v for a deploy, want one about V", err)
	}
	if _, err := importFile(&o, "twice.env"); !strings.Contains(fmt.Sprint(err), "anna has stored V") {
		t.Errorf("got the error %v for an import, want one about V", err)
	}
}

func TestStoredListsOfFiles(t *testing.T) {
	for list, want := range map[string]string{
		"a.yaml:./b/c.yaml": "[a.yaml b/c.yaml]",
		`a.yaml;b\c.yaml`:   "[a.yaml b/c.yaml]",
		"a.yaml:../b.yaml":  "outside",
		`b\..\..\c.yaml`:    "outside",
		"/a.yaml":           "outside",
		`C:\a.yaml`:         "outside",
		"a.yaml:":           "outside",
		"./-":               "outside",
	} {
		var o Options
		storeValues(t, &o, ".env", map[string]string{envFile: list})
		files, err := ListStoredFiles(o.Stored.VariableSet)
		if got := strings.ReplaceAll(fmt.Sprint(files, err), `\`, "/"); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", list, got, want)
		}
	}
}

// envGenerator makes a project whose env files share a few names, so that they refer to and override each other.
type envGenerator struct{ *rand.Rand }

// tunable is the name that each generated file sets at most once, and to a plain value.
const tunable = "T"

var generatedEnvFiles = []string{".env", "a.env", "b.env", "c.env"}

func (g envGenerator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

func (g envGenerator) makeText(depth int) (text string) {
	for range g.IntN(4) {
		switch name := g.pick("A", "B", "C", "D", tunable, tunable, tunable, "HOME", "UNSET"); g.IntN(7) {
		case 0:
			text += "$" + name + g.pick("/", ".")
		case 1, 2:
			text += "${" + name + "}"
		case 3:
			if depth < 2 {
				text += "${" + name + g.pick(":-", "-", ":+", "+") + g.makeText(depth+1) + "}"
			}
		default:
			text += g.pick("x", "é", "a b", "$$", `\$`, `\n`, " #1", "#", ":", "=", "$ ")
		}
	}
	return text
}

func (g envGenerator) makeFile() (content string) {
	lines := []string{"# a comment with $A", ""}
	for range g.IntN(5) {
		quote := g.pick("", "", `"`, "'")
		line := g.pick("A", "B", "C", "D") + "=" + quote + g.makeText(0) + quote
		if g.IntN(12) == 0 {
			line = g.pick("A", "HOME", "Db:Name=a", "export B=b", "C=\"one\n$A\"")
		}
		lines = append(lines, line)
	}
	if g.IntN(3) > 0 {
		lines = append(lines, tunable+"=t-old")
	}

	g.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
	return strings.ReplaceAll(strings.Join(lines, "\n")+"\n", "\n", g.pick("\n", "\n", "\r\n"))
}

func (g envGenerator) makeComposeFile() string {
	raw, file := g.pick("none", "none", ".env", "a.env", "b.env"), "services:\n"
	for _, service := range []string{"web", "api"}[:1+g.IntN(2)] {
		var entries []string
		for _, i := range g.Perm(len(generatedEnvFiles))[:1+g.IntN(3)] {
			entry := generatedEnvFiles[i]
			if entry == raw {
				entry = "{path: " + entry + ", format: raw}"
			}
			entries = append(entries, entry)
		}

		file += fmt.Sprintf("  %s: {image: x, env_file: [%s], environment: [%s]}\n",
			service, strings.Join(entries, ", "), g.pick("", "B", `"P=${A:-a}$C"`))
	}
	return file
}

// save writes a file as one of several editors would.
func (g envGenerator) save(t *testing.T, path, content string) {
	switch g.IntN(6) {
	case 0:
		content = "\ufeff" + content
	case 1:
		content, _ = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(content)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func loadSpecs(o Options) ([]swarm.ServiceSpec, error) {
	s, err := Load("shop", o, io.Discard)
	if err != nil {
		return nil, err
	}
	return s.Services, nil
}

func listEnvironments(specs []swarm.ServiceSpec) (all [][]string) {
	for _, s := range specs {
		all = append(all, s.TaskTemplate.ContainerSpec.Env)
	}
	return all
}

var importSeeds = flag.Int("import.seeds", 60, "number of projects that TestImportLeavesThePlanEmpty generates")

// The deploy's own reader is the oracle: with the imported files deleted, and on a host with another shell, it must
// give the same specs. After a change of a stored variable it must give those of the edited file.
func TestImportLeavesThePlanEmpty(t *testing.T) {
	seeds := *importSeeds
	t.Chdir(t.TempDir())

	imported, followed := 0, 0
	for seed := range uint64(seeds) {
		isImported, isFollowed := checkGeneratedImport(t, seed)
		if isImported {
			imported++
		}
		if isFollowed {
			followed++
		}
	}

	t.Logf("of %d projects, %d were imported, and %d had a reference that followed a change", seeds, imported, followed)
	if imported < seeds/2 || followed < seeds/30 {
		t.Error("too few projects have put the import to the test")
	}
}

func checkGeneratedImport(t *testing.T, seed uint64) (isImported, isFollowed bool) {
	g := envGenerator{rand.New(rand.NewPCG(seed, 0))}
	files := map[string]string{"1.yaml": g.makeComposeFile()}
	for _, path := range generatedEnvFiles {
		files[path] = g.makeFile()
	}
	for _, path := range slices.Sorted(maps.Keys(files)) {
		g.save(t, path, files[path])
	}

	local := Options{Files: []string{"1.yaml"}, Env: map[string]string{"HOME": "/home/alice"}}
	local.IsComposeMode = true
	deployed, err := Load("shop", local, io.Discard)
	if err != nil { // as for `export` in a raw file
		return false, false
	}

	o, warnings := local, ""
	var paths []string
	for _, i := range g.Perm(len(generatedEnvFiles)) {
		if path := generatedEnvFiles[i]; path == ".env" || strings.Contains(files["1.yaml"], path) {
			paths = append(paths, path)
		}
	}
	for _, path := range paths {
		more, err := importFile(&o, path)
		if refusal := fmt.Sprint(err); strings.Contains(refusal, "different values") || strings.Contains(refusal, "->") {
			return false, false
		}
		if err != nil {
			t.Fatalf("seed %d: importing %s: %v\n%q", seed, path, err, files)
		}
		warnings += more + "\n"
	}

	// The next step needs the files, with the value that the swarm is about to get.
	edited := g.pick(append(paths, ".env", ".env")...)
	isTunable := strings.Contains(files[edited], "=t-old") && !strings.Contains(warnings, "plain text")
	var wantEdited []swarm.ServiceSpec
	if isTunable {
		g.save(t, edited, strings.Replace(files[edited], "=t-old", "=t-new", 1))
		if wantEdited, err = loadSpecs(local); err != nil {
			t.Fatal(err)
		}
	}

	compare := func(when string, want []swarm.ServiceSpec) {
		if got, err := loadSpecs(o); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("seed %d, %s: got %q and the error %v, want %q\n%q\nimported in the order %v\n%s",
				seed, when, listEnvironments(got), err, listEnvironments(want), files, paths, warnings)
		}
	}
	for _, path := range generatedEnvFiles {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	o.Env = map[string]string{"HOME": "/home/bob", "UNSET": "bob", tunable: "bob"}
	compare("after the import", deployed.Services)

	if !isTunable {
		return true, false
	}

	old, change := o.Stored, cluster.VariableChange{File: edited, Set: map[string]string{tunable: "t-new"}}
	storeValues(t, &o, edited, change.Set)
	compare("after a change in "+edited, wantEdited)
	return true, len(old.ListDependents(change, o.Stored.VariableSet)) > 0
}
