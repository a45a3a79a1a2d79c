// Command testrun runs the repository's tests and counts the results.
//
// Test files tagged !race get a separate pass without the race detector, because large synctest bubbles crash under
// it before Go 1.27. The lab's tests mostly wait, so they run concurrently with the rest, which is niced because the
// lab measures time.
//
// Each leaf test or subtest counts once. A package that fails to build or crashes counts as one failure. The last
// line of output is "N passed, N failed, N skipped". The exit code is 1 if anything failed or nothing ran.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// pkg is a package as described by `go list`.
type pkg struct {
	Dir, ImportPath           string
	TestGoFiles, XTestGoFiles []string
}

// pass is one invocation of go test.
type pass struct {
	title string
	nice  bool // run at low priority
	args  []string
}

func main() {
	race := flag.Bool("race", false, "use the race detector if a C compiler is available")
	short := flag.Bool("short", false, "run only tests that need neither root nor a lab")
	skip := flag.String("skip", "", "skip the package in this `directory`")
	countFile := flag.String("count", filepath.Join("bin", "test-count"), "also write the summary to this `file`")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	c := newCounter(os.Stdout)
	err := run(ctx, c, *race, *short, *skip)
	if err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
	}

	c.listSlowest()
	c.listSkipped()
	c.listFailed()
	line := c.String()
	fmt.Println(line)
	if !*short {
		if werr := writeCount(*countFile, line); werr != nil {
			fmt.Fprintln(os.Stderr, "testrun:", werr)
			os.Exit(1)
		}
	}

	if err != nil || c.failed > 0 || c.passed == 0 {
		os.Exit(1)
	}
}

func writeCount(file, line string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(line+"\n"), 0o644)
}

func run(ctx context.Context, c *counter, race, short bool, skip string) error {
	if race && !hasCompiler(ctx) {
		fmt.Println("The race detector needs a C compiler and there is none: running without it.")
		race = false
	}

	all, err := listPackages(ctx)
	if err != nil {
		return err
	}

	wd, err := os.Getwd()
	if err != nil {
		return err
	}

	lab, others, err := planPasses(all, wd, race, short, skip)
	if err != nil {
		return err
	}

	g, ctx := errgroup.WithContext(ctx)
	for _, passes := range [][]pass{lab, others} {
		g.Go(func() error {
			for _, p := range passes {
				c.printLine("== " + p.title)
				if err := goTest(ctx, c, p); err != nil {
					return err
				}
			}

			return nil
		})
	}

	return g.Wait()
}

// hasCompiler reports whether the C compiler that the race detector needs is installed.
func hasCompiler(ctx context.Context) bool {
	out, err := exec.CommandContext(ctx, "go", "env", "CC").Output()
	if err != nil {
		return false
	}

	cc := strings.Fields(string(out))
	if len(cc) == 0 {
		return false
	}

	_, err = exec.LookPath(cc[0])
	return err == nil
}

// listPackages returns the packages that have tests.
func listPackages(ctx context.Context) ([]pkg, error) {
	cmd := exec.CommandContext(ctx, "go", "list", "-e", "-json=Dir,ImportPath,TestGoFiles,XTestGoFiles", "./...")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}

	var all []pkg
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}

		if len(p.TestGoFiles)+len(p.XTestGoFiles) > 0 {
			all = append(all, p)
		}
	}
}

// planPasses splits the packages into two sequences of passes that run concurrently: the lab's and all others.
func planPasses(all []pkg, root string, race, short bool, skip string) (lab, others []pass, err error) {
	var otherPkgs, labPkgs []string
	var noRacePasses []pass
	for _, p := range all {
		dir, err := filepath.Rel(root, p.Dir)
		if err != nil {
			return nil, nil, err
		}

		switch {
		case skip != "" && dir == filepath.Clean(skip):
			continue
		case dir == "lab":
			labPkgs = append(labPkgs, p.ImportPath)
		default:
			otherPkgs = append(otherPkgs, p.ImportPath)
		}

		if !race {
			continue
		}

		names, err := noRaceTests(p)
		if err != nil {
			return nil, nil, err
		}

		if len(names) > 0 {
			noRacePasses = append(noRacePasses, pass{"without the race detector: " + p.ImportPath, true,
				[]string{"-count=1", "-run", "^(" + strings.Join(names, "|") + ")$", p.ImportPath}})
		}
	}

	flags := []string{"-timeout=45m"}
	title := "unit tests"
	if short {
		flags = append(flags, "-short")
	} else {
		flags = append(flags, "-count=1")
		title = "all but the lab"
	}

	if race {
		flags = append(flags, "-race")
		title += ", with the race detector"
	}

	if len(otherPkgs) > 0 {
		others = append(others, pass{title, !short, slices.Concat(flags, []string{"-p=2"}, otherPkgs)})
	}

	others = append(others, noRacePasses...)
	if len(labPkgs) > 0 {
		flags := []string{"-count=1", "-timeout=45m", "-p=1"}
		if race {
			flags = append(flags, "-race")
		}

		lab = append(lab, pass{"the lab", false, slices.Concat(flags, labPkgs)})
	}

	return lab, others, nil
}

// noRaceTests returns the tests of a package that are excluded from a race build.
func noRaceTests(p pkg) ([]string, error) {
	var names []string
	for _, f := range slices.Concat(p.TestGoFiles, p.XTestGoFiles) {
		const mode = parser.ParseComments | parser.SkipObjectResolution
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, f), nil, mode)
		if err != nil {
			return nil, err
		}
		if !excludedByRace(file) {
			continue
		}

		for _, d := range file.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || fn.Recv != nil || fn.Name.Name == "TestMain" {
				continue
			}

			if strings.HasPrefix(fn.Name.Name, "Test") || strings.HasPrefix(fn.Name.Name, "Fuzz") {
				names = append(names, fn.Name.Name)
			}
		}
	}

	return names, nil
}

// excludedByRace reports whether the race tag excludes file from the build.
func excludedByRace(file *ast.File) bool {
	for _, g := range file.Comments {
		if g.Pos() > file.Package {
			break
		}

		for _, c := range g.List {
			if !constraint.IsGoBuild(c.Text) {
				continue
			}

			expr, err := constraint.Parse(c.Text)
			if err != nil {
				continue
			}

			with := expr.Eval(func(string) bool { return true })
			without := expr.Eval(func(tag string) bool { return tag != "race" })
			return without && !with
		}
	}

	return false
}

// goTest runs one pass and adds its results to c. Failed tests are not an error; failing to run go test is.
func goTest(ctx context.Context, c *counter, p pass) error {
	args := slices.Concat([]string{"go", "test", "-json"}, p.args)
	if p.nice {
		args = slices.Concat([]string{"nice"}, args)
	}

	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = time.Minute
	cmd.Stderr = os.Stderr
	if slices.Contains(args, "-race") {
		cmd.Env = append(os.Environ(), "CGO_ENABLED=1")
	}

	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	failed, readErr := c.read(out)
	err = cmd.Wait()
	if readErr != nil {
		return readErr
	}

	var exit *exec.ExitError
	if err != nil && (!errors.As(err, &exit) || !failed) {
		return fmt.Errorf("%s: %w", strings.Join(args, " "), err)
	}

	return nil
}
