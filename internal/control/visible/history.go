package visible

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/usage"
)

// SeesUsage reports whether the person gets the measurements of a task, a service or a node.
func (v View) SeesUsage(s usage.Subject) bool { return v.SeesStack(s.Stack) }

// NarrowLogQuery limits a search to the stacks that the person sees. Dropping lines afterwards would not do: the cursor
// of the next page would still reveal which words another stack has logged.
func (v View) NarrowLogQuery(parts []string) ([]string, error) {
	if v.SeesStack("") {
		return parts, nil
	}
	if len(v.person.StackPatterns()) == 0 {
		return nil, v.person.Check(roles.See, "")
	}

	q, err := logquery.Parse(parts...)
	if err != nil {
		return nil, err
	}

	var granted []string
	for _, pattern := range v.person.StackPatterns() {
		granted = append(granted, strings.ToLower(pattern))
	}

	// A pattern may match the name of a preview whose parent it does not.
	if _, hidden := v.person.Previews(roles.See); len(hidden) > 0 {
		parts = append(slices.Clip(parts), "-stack:"+strings.Join(hidden, ","))
	}

	if len(q.StackPatterns()) == 0 {
		return append(slices.Clip(parts), "stack:"+strings.Join(granted, ",")), nil
	}

	for _, asked := range q.StackPatterns() {
		covers := func(pattern string) bool {
			ok, _ := path.Match(pattern, asked)
			return ok && !strings.ContainsAny(asked, `[\`)
		}
		if !slices.ContainsFunc(granted, covers) {
			return nil, errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
				"%s may not search stack:%s, only stack:%s", v.person.Name, asked, strings.Join(granted, ",")))
		}
	}
	return parts, nil
}

// LogMessages drops the lines that the person may not see, in place. Queries ignore case, so even a narrowed one may
// find others.
func (v View) LogMessages(messages []logquery.Message) []logquery.Message {
	if v.SeesStack("") {
		return messages
	}
	return slices.DeleteFunc(messages, func(m logquery.Message) bool { return m.Line != nil && !v.SeesStack(m.Stack) })
}
