package cluster

// TaskNotes holds what a node reports about only a few tasks.
type TaskNotes struct {
	Writes   *Writes         `json:",omitempty"`
	Warnings []string        `json:",omitempty"`
	Stop     StopPhase       `json:",omitempty"`
	Baseline *FailedBaseline `json:",omitempty"`
}

// NewTaskNotes returns a value for [Task.Notes], which is nil if there is nothing to note.
func NewTaskNotes(writes *Writes, warnings []string) *TaskNotes {
	if writes == nil && len(warnings) == 0 {
		return nil
	}
	return &TaskNotes{Writes: writes, Warnings: warnings}
}

// WithStop returns a copy of the notes, which may be nil, with the phase of the task's stop.
func (n *TaskNotes) WithStop(phase StopPhase) *TaskNotes {
	var notes TaskNotes
	if n != nil {
		notes = *n
	}
	notes.Stop = phase
	return &notes
}

// Writes returns what has changed in the task's volumes, or nil unless its node has scanned them.
func (t *Task) Writes() *Writes {
	if t.Notes == nil {
		return nil
	}
	return t.Notes.Writes
}

// Warnings returns what the node's engine said when it created the container, such as a discarded setting.
func (t *Task) Warnings() []string {
	if t.Notes == nil {
		return nil
	}
	return t.Notes.Warnings
}

// StopPhase returns what the task's node has reported about the stop of its container, or "".
func (t *Task) StopPhase() StopPhase {
	if t.Notes == nil {
		return ""
	}
	return t.Notes.Stop
}

// FailedBaseline returns which routes the task has failed before a rollout, or nil.
func (t *Task) FailedBaseline() *FailedBaseline {
	if t.Notes == nil {
		return nil
	}
	return t.Notes.Baseline
}
