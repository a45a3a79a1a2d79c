package cluster

// LabelReading is "compose" on the services of a stack whose files are read as Compose reads them. Otherwise they have
// no such label, like those that Docker's client or Shoal 0.2 has deployed.
const LabelReading = "shoal.reading"

// LabelCorrections is [Corrections] on the services of a stack in the reading "compose" that was created with them, or
// has accepted them. Each takes something away that such a stack has had in 0.3.0, such as a restart or a failover.
const (
	LabelCorrections = "shoal.corrections"
	Corrections      = "0.4"
)

// LabelBehavior is [Behavior] on the services of a stack that also has the behavior changes of that version. It is a
// label of its own because nodes and clients of 0.4.0 take any other value of [LabelCorrections] for none.
const (
	LabelBehavior = "shoal.behavior"
	Behavior      = "0.5"
)

// ReadsAsCompose reports whether a service's or a task's labels name the reading "compose".
func ReadsAsCompose(labels map[string]string) bool { return labels[LabelReading] != "" }

// IsCorrected reports whether a service's or a task's labels name the reading "compose" with its corrections.
func IsCorrected(labels map[string]string) bool {
	return ReadsAsCompose(labels) && labels[LabelCorrections] == Corrections
}

// DeploysSafely reports whether a service's or a task's labels ask for the behavior changes of 0.5: a task is ready
// only once it is reachable, and a failed revision is rolled back. A later version in the label includes them.
func DeploysSafely(labels map[string]string) bool {
	return IsCorrected(labels) && labels[LabelBehavior] != ""
}
