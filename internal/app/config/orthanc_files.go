package config

// addOrthancFiles completes root with the top-level keys of Options.OrthancFiles. A file that cannot be
// parsed, perhaps only because this shell lacks a variable, does not hide the settings of the others.
func (c *checker) addOrthancFiles(root map[string]any) {
	for _, name := range c.opts.OrthancFiles {
		text, err := readRegularFile(name)
		if err != nil {
			c.warn(keyPath{}, "%v; Orthanc's settings in that file, such as HttpProxy, were not used", err)
			continue
		}
		part, err := readJSON(text, c.opts)
		if err != nil {
			c.warn(keyPath{}, "Orthanc's settings in %q, such as HttpProxy, were not used: %v", name, err)
			continue
		}
		for _, message := range appendWithFileName(nil, name, part.misplacedComments) {
			c.warn(keyPath{}, "%s", message)
		}
		for key, value := range objectAt(part.tree) {
			if _, isSet := root[key]; !isSet {
				root[key] = value
			}
		}
	}
}
