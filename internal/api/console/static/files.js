// The validation files of the playground. "pemba play" serves another version of this module;
// without files, there is no playground.
export const files = [];
