package cluster

// LabelReading is "compose" on the services of a stack whose files are read as Compose reads them. Otherwise they have
// no such label, like those that Docker's client or Shoal 0.2 has deployed.
const LabelReading = "shoal.reading"

// ComposeModeVersion is the version that introduced [LabelReading].
const ComposeModeVersion = "0.3"

// LabelCorrections is [Corrections] on the services of a stack in the reading "compose" that was created with them, or
// has accepted them. Each takes something away that such a stack has had in 0.3.0, such as a restart or a failover.
const (
	LabelCorrections = "shoal.corrections"
	Corrections      = "0.4"
)

// LabelBehavior is [BehaviorVersion] on the services of a stack that also has the behavior changes of that version.
// It is a label of its own because nodes and clients of 0.4.0 take any other value of [LabelCorrections] for none.
const (
	LabelBehavior   = "shoal.behavior"
	BehaviorVersion = "0.5"
)
