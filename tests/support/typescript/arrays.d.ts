// Current browsers have these methods, but Debian 12's TypeScript does not know them.
interface Array<T> {
  findLast(test: (item: T) => unknown): T | undefined;
  findLastIndex(test: (item: T) => unknown): number;
}
