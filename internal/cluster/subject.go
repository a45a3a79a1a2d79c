package cluster

// SubjectOf returns the name by which people know a record, and its stack or "". A kind of record with a name other
// than its ID has a method Subject.
func SubjectOf(o Object) (name, stack string) {
	if s, ok := o.(interface{ Subject() (name, stack string) }); ok {
		return s.Subject()
	}
	if o.Key() == SingletonID {
		return "", ""
	}
	return o.Key(), ""
}

func (s *Service) Subject() (name, stack string) { return s.Spec.Name, s.Spec.Labels[LabelStack] }
func (n *Network) Subject() (name, stack string) { return n.Spec.Name, n.Spec.Labels[LabelStack] }
func (s *Secret) Subject() (name, stack string)  { return s.Spec.Name, s.Spec.Labels[LabelStack] }
func (c *Config) Subject() (name, stack string)  { return c.Spec.Name, c.Spec.Labels[LabelStack] }
func (n *Node) Subject() (name, stack string)    { return n.Description.Hostname, "" }
