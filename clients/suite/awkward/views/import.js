// Named like a keyword, and without columns.
export default { from: ["client"], map: () => null };
