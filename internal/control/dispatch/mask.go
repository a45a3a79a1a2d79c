package dispatch

import (
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/redact"
	"shoal.dev/shoal/internal/link/protocol"
)

// maskReport hides stored values and secrets in the free text of a task's report. It quotes hooks, probes and commands,
// and goes on to viewers, alerts and CI logs.
func maskReport(snap *store.Snapshot, st *protocol.TaskStatus) {
	// Planners compare the fixed messages, such as "restarted". Only one with a cause quotes anything.
	hasCause := strings.Contains(st.Status.Message, ": ")
	if st.Status.Err == "" && st.Finding == nil && !hasCause {
		return
	}

	t, exists := store.Get[*cluster.Task](snap, st.TaskID)
	if !exists {
		return
	}

	m := redact.ForTask(snap, t)
	st.Status.Err = m.Hide(st.Status.Err)
	if hasCause {
		st.Status.Message = m.Hide(st.Status.Message)
	}
	if st.Finding != nil {
		st.Finding = new(*st.Finding) // another attempt needs the report as it came
		st.Finding.Message = m.Hide(st.Finding.Message)
	}
}
