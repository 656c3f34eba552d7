/** Runs `action` inside `middleware`, with the first entry outermost. */
export function runMiddleware<Context, T>(
  middleware: readonly ((context: Context, next: () => Promise<T>) => Promise<T>)[],
  context: Context,
  action: () => Promise<T>,
): Promise<T> {
  const runFrom = async (index: number): Promise<T> => {
    const layer = middleware[index];
    return await (layer ? layer(context, () => runFrom(index + 1)) : action());
  };
  return runFrom(0);
}
