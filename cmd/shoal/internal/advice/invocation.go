package advice

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// Project says which stack a deploy is for, and what it reads. What is empty, the deploy finds in its folder.
type Project struct {
	Name                      string
	Files, EnvFiles, Profiles []string
	// Preview is the name of the stack's preview to which a deploy goes.
	Preview string
	// HasUnknownFiles means that the files which a deploy would find may not be the deployed ones.
	HasUnknownFiles bool
}

// Invocation is how the client was called. Its methods are safe for concurrent use, and do nothing on nil.
type Invocation struct {
	swarmFlags []string
	shell      Project // what the COMPOSE_ variables select

	mu         sync.Mutex
	project    Project
	isDeploy   bool             // the user has chosen the project's files, even by naming none
	deployed   func() Project   // see [Invocation.SetDeployed]
	protected  string           // the name of a stack
	kept       []*regexp.Regexp // see [Invocation.Keep]
	hasEntered bool
	passesData bool // the output is no longer messages; see [Invocation.enter]
}

type invocationKey struct{}

// From returns the invocation that [Begin] has put into ctx, or nil.
func From(ctx context.Context) *Invocation {
	in, _ := ctx.Value(invocationKey{}).(*Invocation)
	return in
}

// SetDeployed records what the swarm has answered about the stack that the command is for. find returns the project
// that repeats the stack's last deploy. It is called only if advice needs files, and the user has named none. Its
// argument is whether the user has given the project its name.
func (in *Invocation) SetDeployed(stack string, isProtected bool, find func(isNamed bool) Project) {
	if in == nil {
		return
	}

	in.mu.Lock()
	defer in.mu.Unlock()

	isNamed := in.project.Name != ""
	in.deployed, in.protected = sync.OnceValue(func() Project { return find(isNamed) }), ""
	if isProtected {
		in.protected = stack
	}
}

// swarmCommands matches the commands that mean the same on each manager. The others, such as `swarm leave`, are
// meant for a certain machine, and this client's --context could send them to the wrong one.
const swarmCommands = `deploy|compose|stack|status|env|service|secret|config|network|volume|backup|image|node|edge|` +
	`dns|alert|policy|registry|token|console|ports|unlock|upgrade|takeover|cloud|exec|tag|top|logs|unpause|--node|` +
	`files|cp|swarm\s+(?:health|finish-upgrade|rotate-keys|join-token)`

var (
	// commandStart matches up to the first word of an advised command, which a line break may precede.
	commandStart = regexp.MustCompile("(?:^|[\\s'\"`(])(shoal)\\s+(?:" + swarmCommands + `)(?:$|[^\w-])`)
	// leftAsItIs matches a line that quotes a program's output, that was cut to a terminal's width, or that tells the
	// user on which machine to run its command.
	leftAsItIs = regexp.MustCompile(`^ +\| |…( \(.*\))?$|run there|\b[Rr]un on |\b[Oo]n (a|another) manager`)
)

// Complete returns a message in which each command has the flags that make it reach the same swarm, stack and files as
// this invocation. A command that has those flags already stays as it is.
func (in *Invocation) Complete(message string) string {
	if in == nil || !strings.Contains(message, "shoal") {
		return message
	}

	userText := in.findUserText(message)
	done, rest := "", message
	for {
		match := commandStart.FindStringSubmatchIndex(rest)
		if match == nil {
			return done + rest
		}

		done, rest = done+rest[:match[2]], rest[match[2]:]
		at := len(message) - len(rest)
		if i := slices.IndexFunc(userText, func(span []int) bool { return span[0] <= at && at < span[1] }); i >= 0 {
			done, rest = done+message[at:userText[i][1]], message[userText[i][1]:]
			continue
		}

		before := done[strings.LastIndexByte(done, '\n')+1:]
		line, _, _ := strings.Cut(rest, "\n")

		command := rest[:measureCommand(before, rest)]
		rest = rest[len(command):]

		completed, isChanged := in.completeCommand(command)
		if !isChanged || leftAsItIs.MatchString(before+line) {
			done += command
			continue
		}

		done = strings.TrimSuffix(done, before)
		if text.Fits(before + line) { // a longer line is for scripts, or a row of a table
			before, rest = breakLine(before, completed, rest)
			message, userText = rest, in.findUserText(rest) // the break has moved it
		}
		done += before + completed
	}
}

// measureCommand returns the length of the command with which rest begins. Without quotes around it, the command ends
// with its line or where the next begins.
func measureCommand(before, rest string) int {
	if quote := before[max(len(before)-1, 0):]; strings.ContainsAny(quote, "'\"`") {
		if end := strings.Index(rest, quote); end >= 0 {
			return end
		}
	}

	end := commandStart.FindStringIndex(rest)[1] - 1
	if next := commandStart.FindStringSubmatchIndex(rest[end:]); next != nil {
		rest = rest[:end+next[0]]
	}
	if lineEnd := strings.IndexByte(rest[end:], '\n'); lineEnd >= 0 {
		return end + lineEnd
	}
	return len(rest)
}

// breakLine returns the text before and after a command, with the line breaks that its length calls for. The command
// itself stays on one line, so that it can be copied.
func breakLine(before, command, after string) (newBefore, newAfter string) {
	tail, _, _ := strings.Cut(after, "\n")
	if text.Fits(before + command + tail) {
		return before, after
	}

	indent := before[:len(before)-len(strings.TrimLeft(before, " "))]
	if indent == "" {
		indent = "  "
	}

	line := before
	if space := strings.LastIndexByte(before, ' '); space >= 0 && strings.TrimSpace(before[:space]) != "" {
		line = indent + before[space+1:]
		before = before[:space] + "\n" + line
	}
	if !text.Fits(line+command+tail) && strings.Contains(tail, " ") {
		after = strings.Replace(after, " ", "\n"+indent, 1)
	}
	return before, after
}

// commandWord matches a word with the space before it.
var commandWord = regexp.MustCompile(`\s*\S+`)

// completeCommand returns a command with the invocation's flags, and reports whether it has lacked any.
func (in *Invocation) completeCommand(command string) (completed string, isChanged bool) {
	words := strings.Fields(command)[1:]
	if slices.Contains(words, "--help") || strings.Contains(command, "[OPTIONS]") {
		return command, false
	}

	depth, flags := in.chooseFlags(words)
	if len(flags)+len(in.swarmFlags) == 0 {
		return command, false
	}

	// The remaining arguments keep their spaces, which may be within quotes.
	arguments := command[commandWord.FindAllStringIndex(command, depth+1)[depth][1]:]
	head := Command(slices.Concat(in.swarmFlags, words[:depth], flags)).String()
	return head + lineBreak.ReplaceAllString(arguments, " "), true
}

var lineBreak = regexp.MustCompile(` *\n *`)

// chooseFlags returns the flags for the project and the protection that a command lacks, and the number of its words
// that go before them.
func (in *Invocation) chooseFlags(words []string) (depth int, flags []string) {
	has := func(names ...string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(names, word) })
	}

	path := strings.Join(words[:min(len(words), 2)], " ")
	switch {
	case words[0] == "deploy":
		p := in.findProject(words)
		if p.Preview != "" && !has("--preview") {
			flags = []string{"--preview", p.Preview}
		}
		return 1, append(p.askForFiles().listFlags(), flags...)
	case words[0] == "compose" && has("up", "create"):
		return 1, in.findProject(words).askForFiles().listFlags()
	case words[0] == "compose":
		return 1, in.findProject(words).listFlags()
	case words[0] == "files" && len(words) > 1:
		p := in.findProject(words).askForFiles()
		p.Profiles = nil // it reads the services of all profiles
		return 2, p.listFlags()
	case words[0] == "env" && len(words) > 1 && !has("--all-stacks", "-p"):
		p := in.findProject(words)
		return 2, Project{Name: p.Name, Files: p.Files}.listFlags()
	case path == "stack restore", path == "stack rollback" && has("--with-data"):
		in.mu.Lock()
		defer in.mu.Unlock()

		// Both commands show their plan and ask, so the flag alone discards nothing.
		if has(in.protected) && !has("--allow") {
			return 2, []string{"--allow", shoalapi.AllowData}
		}
	}
	return 0, nil
}

// findProject returns the parts of the project that a command does not name itself.
func (in *Invocation) findProject(words []string) Project {
	in.mu.Lock()
	p, deployed := in.project, in.deployed
	usesDeployed := deployed != nil && !in.isDeploy && len(p.Files) == 0
	in.mu.Unlock()

	if usesDeployed {
		last := deployed()
		p.Files, p.HasUnknownFiles = last.Files, last.HasUnknownFiles
		if p.Name == "" {
			p.Name = last.Name
		}
		if len(p.EnvFiles)+len(p.Profiles) == 0 {
			p.EnvFiles, p.Profiles = last.EnvFiles, last.Profiles
		}
	}

	for i, word := range words {
		switch word {
		case "-p":
			if p.Name != "" && !slices.Contains(words[i+1:], p.Name) { // another stack has other files
				return Project{}
			}
			p.Name = ""
		case "-f":
			p.Files, p.HasUnknownFiles = nil, false
		case "--env-file":
			p.EnvFiles = nil
		case "--profile":
			p.Profiles = nil
		}
	}
	return p
}

// HasUnknownFiles reports whether an advised deploy gets -f FILE, for the user to fill in.
func (in *Invocation) HasUnknownFiles() bool { return in != nil && in.findProject(nil).HasUnknownFiles }

// askForFiles returns the project with a placeholder for unknown files, without which a deploy would take the folder's.
func (p Project) askForFiles() Project {
	if p.HasUnknownFiles {
		p.Files = []string{"FILE"}
	}
	return p
}

// listFlags returns the flags of `deploy` and `compose` that select the project.
func (p Project) listFlags() (flags []string) {
	for _, file := range p.Files {
		flags = append(flags, "-f", file)
	}
	if p.Name != "" {
		flags = append(flags, "-p", p.Name)
	}
	for _, file := range p.EnvFiles {
		flags = append(flags, "--env-file", file)
	}
	for _, profile := range p.Profiles {
		flags = append(flags, "--profile", profile)
	}
	return flags
}
