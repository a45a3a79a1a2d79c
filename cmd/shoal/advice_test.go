package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
)

var (
	// advisedCommand matches a command in a message, up to where a sentence would go on.
	advisedCommand = regexp.MustCompile("(?m)(^ *|: |['\"`]|[Rr]un |[Ss]ee )" +
		"shoal ((?:--node \\S+ )?[a-z][^'\"`\n,;()]*)")

	// localCommands are meant for one machine or for the client itself, so their advice repeats no --context.
	localCommands = []string{
		"build", "context", "docs", "doctor", "info", "inspect", "load", "pull", "rm", "rmi", "setup", "swarm",
		"system", "uninstall", "up",
	}

	// deployMentions are the daemon's files that may name a deploy without its stack. Their messages answer a deploy,
	// whose files the client adds, or they only describe the command.
	deployMentions = []string{
		"cluster/labeltable.go", "cluster/labeltableservices.go", "control/compatmode.go", "control/serviceupdate.go",
	}
)

// TestAdviceInMessages checks each command that a message of the client or the daemon names.
func TestAdviceInMessages(t *testing.T) {
	prepareEnvironment()
	dc, err := command.NewDockerCli(command.WithCombinedStreams(io.Discard))
	if err != nil {
		t.Fatal(err)
	}

	root, _, _ := newRoot(dc)
	if err := root.Flags().Set("context", "prod"); err != nil {
		t.Fatal(err)
	}
	invocation := advice.From(advice.Begin(t.Context(), root.Flags(), func(string) string { return "" }))

	count := 0
	forEachMessage(t, []string{"internal", "../../internal"}, func(at token.Position, message string) {
		for _, match := range advisedCommand.FindAllStringSubmatch(message, -1) {
			words := strings.Fields(strings.TrimRight(match[2], ".: "))
			if words[0] == "--node" {
				words = words[2:]
			}

			cmd, args := findAdvisedCommand(root, words)
			if cmd == root && match[1] == "" { // such as "shoal node key 1", or a sentence about the program
				continue
			}
			count++

			line, path := "shoal "+match[2], filepath.ToSlash(at.Filename)
			daemonFile, isDaemon := strings.CutPrefix(path, "../../internal/")
			isCompleted := invocation.Complete(line) != line || slices.Contains(words, "--help")
			readsFolder := (words[0] == "deploy" || words[0] == "compose") && !slices.Contains(words, "-p")
			listsAll := cmd.Name() == "following" || cmd.Name() == "restrictions"

			switch flag := findUnknownFlag(cmd, args); {
			case cmd == root:
				t.Errorf("%s: %q is no command", at, line)
			case flag != "" && !isHelpOrRefusal(path):
				t.Errorf("%s: %q has the unknown flag %s", at, line, flag)
			case !isCompleted && !slices.Contains(localCommands, words[0]) && !isHelpOrRefusal(path):
				t.Errorf("%s: %q would lose the user's --context: add it to swarmCommands in package advice", at, line)
			case strings.HasSuffix(cmd.Use, " [STACK]") && len(args) == 0 && isDaemon && !listsAll:
				t.Errorf("%s: %q would take the stack of the user's folder: name the stack", at, line)
			case readsFolder && isDaemon && !slices.Contains(deployMentions, daemonFile):
				t.Errorf("%s: %q may deploy the wrong files: write \"deploy it\" instead", at, line)
			}
		}
	})

	if count < 500 {
		t.Errorf("found %d commands in messages, want more than 500", count)
	}
}

// isHelpOrRefusal reports whether a file has examples with the flags of other programs, or names what is not supported.
func isHelpOrRefusal(path string) bool {
	return strings.HasSuffix(path, "/composeunsupported.go") || strings.Contains(path, "/oneoff/")
}

// findAdvisedCommand returns the deepest command that the words name, and the words that are left.
func findAdvisedCommand(cmd *cobra.Command, words []string) (*cobra.Command, []string) {
	for i, word := range words {
		isNamed := func(c *cobra.Command) bool { return c.Name() == word || c.HasAlias(word) }
		k := slices.IndexFunc(cmd.Commands(), isNamed)
		if k < 0 {
			return cmd, words[i:]
		}
		cmd = cmd.Commands()[k]
	}
	return cmd, nil
}

var longFlag = regexp.MustCompile(`^--([a-z-]+)(=.*)?$`)

// findUnknownFlag returns the first long flag among the arguments that the command lacks, or "".
func findUnknownFlag(cmd *cobra.Command, args []string) string {
	for _, arg := range args {
		if arg == "&&" || cmd.HasSubCommands() && cmd.Flags().Lookup("file") != nil { // `compose` has flags in between
			break
		}
		if m := longFlag.FindStringSubmatch(arg); m != nil && m[1] != "help" && cmd.Flag(m[1]) == nil {
			return arg
		}
	}
	return ""
}

// forEachMessage calls visit with each string of the programs below the folders. Where a string is put together with +,
// an "X" stands for each part that is no literal.
func forEachMessage(t *testing.T, dirs []string, visit func(token.Position, string)) {
	files := token.NewFileSet()
	visitFile := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}

		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}

		ast.Inspect(file, func(n ast.Node) bool {
			expr, isExpr := n.(ast.Expr)
			if !isExpr {
				return true
			}

			message := joinLiterals(expr)
			if !strings.Contains(message, "shoal ") {
				return true
			}
			visit(files.Position(n.Pos()), message)
			return false
		})
		return nil
	}

	for _, dir := range dirs {
		if err := filepath.WalkDir(dir, visitFile); err != nil {
			t.Fatal(err)
		}
	}
}

func joinLiterals(expr ast.Expr) string {
	switch e := expr.(type) {
	case *ast.BasicLit:
		value, _ := strconv.Unquote(e.Value) // a number has no text
		return value
	case *ast.BinaryExpr:
		return joinLiterals(e.X) + joinLiterals(e.Y)
	}
	return "X"
}
