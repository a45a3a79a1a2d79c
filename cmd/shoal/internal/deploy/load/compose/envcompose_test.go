package compose

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/need"
)

var envSeeds = flag.Int("env.seeds", 20, "number of env files that TestEnvFilesMeanTheSameInCompose generates")

// The two ways in which a project reads the file that the test calls v.env.
const (
	withPlaceholders = `services: {web: {image: x, environment: {A: "${A-unset}", B: "${B-unset}", C: "${C-unset}"}}}`
	withEnvFile      = `services: {web: {image: x, env_file: v.env}}`
)

// hidden is in the generated values, and must be in no error.
const hidden = "hunter2"

// Compose 5 is the oracle: both programs accept a file with the same values, or both refuse it.
func TestEnvFilesMeanTheSameInCompose(t *testing.T) {
	program, _ := filepath.Abs("../../../../../../bin/compose5/bin/docker-compose")
	need.Programs(t, program)

	compared, refused := 0, 0
	for seed := range uint64(*envSeeds) {
		content := envGenerator{rand.New(rand.NewPCG(seed, 5))}.makeDoubtfulFile()
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if !compareWithCompose(t, program, content) {
				refused++
			}
			compared++
		})
	}

	t.Logf("both have refused %d of %d files", refused, compared)
	isLopsided := refused < compared/10 || refused > compared*3/4
	if compared == *envSeeds && isLopsided { // -run may have left seeds out
		t.Error("the generator makes too few valid or too few invalid files")
	}
}

// compareWithCompose reads one file in every way, and reports whether Compose accepts it.
func compareWithCompose(t *testing.T, program, content string) (isAccepted bool) {
	t.Chdir(t.TempDir())
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	base := Options{Files: []string{"compose.yaml"}, Env: map[string]string{"SET": "shell", "EMPTY": ""}}
	base.IsComposeMode = true
	compare := func(way string, want, got map[string]string, err error) {
		if !maps.Equal(got, want) || (err == nil) != (want != nil) {
			t.Errorf("%s with %q:\ngot %q and the error %v\nCompose has %q", way, content, got, err, want)
		}
		if err != nil && (strings.Contains(err.Error(), hidden) || !strings.Contains(err.Error(), "line")) {
			t.Errorf("%s with %q: got the error %v, want one with the line and no value", way, content, err)
		}
	}
	check := func(way string, o Options, want map[string]string) {
		got, err := loadEnvironment(o)
		compare(way, want, got, err)
	}
	checkImport := func(path string, want map[string]string) {
		o := base
		_, err := importFile(&o, path)
		if removeErr := os.Remove(path); removeErr != nil {
			t.Fatal(removeErr)
		}

		if err != nil {
			compare("the import of "+path, want, nil, err)
		} else {
			check("the import of "+path, o, want)
		}
	}

	write("compose.yaml", withEnvFile)
	write("v.env", content)
	want := readWithCompose(t, program)
	check("env_file", base, want)
	checkImport("v.env", want)

	write("compose.yaml", withPlaceholders)
	write(".env", content)
	want = readWithCompose(t, program)
	check(".env", base, want)

	given := base
	given.EnvFiles = []string{".env"}
	check("--env-file", given, want)
	checkImport(".env", want)
	return want != nil
}

// loadEnvironment returns the environment of the only service, or nil with an error.
func loadEnvironment(o Options) (map[string]string, error) {
	s, err := Load("shop", o, io.Discard)
	if err != nil {
		return nil, err
	}

	env := map[string]string{}
	for _, entry := range s.Services[0].TaskTemplate.ContainerSpec.Env {
		name, value, _ := strings.Cut(entry, "=")
		env[name] = value
	}
	return env, nil
}

// readWithCompose returns the environment that Compose gives the service web, or nil if it refuses the project.
func readWithCompose(t *testing.T, program string) map[string]string {
	cmd := exec.CommandContext(t.Context(), program, "-p", "shop", "config", "--format", "json")
	cmd.Env = []string{"SET=shell", "EMPTY=", "HOME=" + t.TempDir(), "DOCKER_HOST=unix://" + t.TempDir() + "/none"}
	out, err := cmd.Output()
	if cmd.ProcessState.ExitCode() == 1 {
		return nil
	}

	var project struct {
		Services struct {
			Web struct{ Environment map[string]string }
		}
	}
	if err != nil || json.Unmarshal(out, &project) != nil {
		t.Fatalf("Compose has printed %q, with the error %v", out, err)
	}

	// Compose prints a Compose file, with $$. Unlike Shoal, it keeps the CR of a line end within quotes.
	env, asInShoal := map[string]string{}, strings.NewReplacer("$$", "$", "\r\n", "\n")
	for name, value := range project.Services.Web.Environment {
		env[name] = asInShoal.Replace(value)
	}
	return env
}

// makeDoubtfulFile returns an env file as people write them, with a mistake in about every third.
func (g envGenerator) makeDoubtfulFile() string {
	var lines []string
	for range 1 + g.IntN(5) {
		lines = append(lines, g.makeValidLine())
	}
	if g.IntN(3) == 0 {
		lines = append(lines, g.pick(
			`A="My `+hidden, `B='it's `+hidden+`'`, `C="a" `+hidden+` b`, `A="`+hidden+`\"`, "A=${"+hidden,
			"B=${}"+hidden, "C=${UNSET:?}"+hidden, `C="${EMPTY:?`+hidden+`}"`, "A=${A!}", "MY NAME="+hidden,
			"A!="+hidden, `"A"=`+hidden, "; "+hidden, "// "+hidden, "set A="+hidden, "$A="+hidden, "<<<<<<< HEAD",
			"A=“"+hidden+"”\n"+hidden+"/+=",
		))
	}
	g.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })

	content := strings.Join(lines, "\n") + g.pick("\n", "\n", "\n\n")
	content = strings.ReplaceAll(content, "\n", g.pick("\n", "\n", "\r\n"))
	return g.pick("", "", "", "\ufeff") + content
}

// makeValidLine returns a line that is meant to be valid, although its parts may combine to a mistake.
func (g envGenerator) makeValidLine() string {
	if g.IntN(6) == 0 {
		return g.pick("", "  ", `# it's a "comment ${`, "\t#A=1", "SET", "UNSET", "export SET",
			"db.name-1=x", "[section]")
	}

	quote, value := g.pick("", "", `"`, `"`, "'"), ""
	for range g.IntN(4) {
		value += g.pick(
			hidden, "é", "a b", " #c", "#", "=", ":", "$$", "$ ", `\$`, `\n`, `\t`, `\\`, `\x`, `\`+quote, "%", "\t",
			"$A/", "${B}", "${SET}", "$UNSET.", "${C:-d}", "${EMPTY-d}", "${EMPTY:-${SET}}", "${A:+p}", "${SET:?m}",
			"${EMPTY?m}",
		)
		if quote != "" && g.IntN(8) == 0 {
			value += "\n"
		}
	}

	return g.pick("", "", "", "export ", "  ") + g.pick("A", "B", "C") + g.pick("=", "=", "=", " = ", ": ") +
		quote + value + quote + g.pick("", "", "", " ", " # note")
}
