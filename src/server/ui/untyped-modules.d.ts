// Signatures of the modules that have no JSDoc types, as far as typed modules use them. This file is not served.

declare module "*/api.js" {
  export class NoAnswer extends Error {}
  export class Refusal extends Error {
    code?: string;
    details?: { field?: string };
  }
  export function errorText(error: { code: string; message: string }): string;
  export const OWN_ZONE: string;
  export function ask<T = unknown>(
    path: string,
    method?: string,
    body?: object,
    options?: { timeoutMs?: number; isLocal?: boolean },
  ): Promise<T>;
  export function isOutage(error: unknown): boolean;
  export function parseJson(text: string): unknown;
  export function urlOf(path: string): string;
  export function now(): number;
  export function number(value: unknown): number;
  export function plain(value: unknown): string;
  export function jsonText(value: unknown, indent?: number): string;
}

declare module "*/dom.js" {
  export interface Field {
    name?: string;
    label: string;
    value?: string | number;
    hint?: string;
    type?: string;
    choices?: Record<string, string>;
    /** The field's name in the API's errors, if it is not `name`. */
    apiName?: string;
    explain?: (values: Record<string, string>) => Content | Promise<Content>;
    isShown?: (values: Record<string, string>) => boolean;
  }
  interface DialogOptions {
    destroys?: boolean;
    about?: Content;
  }
  export function h(tagAndClasses: string, properties?: Record<string, unknown>, ...children: Content[]): HTMLElement;
  export function confirm(question: string, verb: string, field?: null, options?: DialogOptions): Promise<boolean>;
  export function form(
    title: string,
    verb: string,
    fields: Field[],
    submit: (values: Record<string, string>) => unknown,
    options?: DialogOptions,
  ): Promise<Record<string, string> | false>;
  export function clock(at: number): string;
  export function coming(at: number): Content;
  export function command(op: Op | { kind: string; args: object }): string;
  export function count(amount: number, singular: string, plural?: string): string;
  export function date(at: number): string;
  export function digits(amount: number): string;
  export function duration(ms: number): string;
  export function firstCommand(...words: string[]): HTMLElement;
  export function memory(mb: number): string;
  export function refreshSoon(): void;
  export function sentence(text: string): HTMLElement;
  export function shorten(text: string, maxLength?: number): string;
  export function typed(text: string): string | number;
  export function when(at: number | null): Content;
}

declare module "*/notice.js" {
  export function done(
    text: string,
    options?: { href?: string; undo?: () => Promise<string>; undoLabel?: string },
  ): void;
}

declare module "*/output.js" {
  export function files(op: Op, id: number): string[];
  export function written(
    id: number,
    stream: string,
  ): { node: HTMLElement; update(attempt: object, bytes?: number): void };
}

declare module "*/progress.js" {
  export function bar(job: Job): Content;
  export function runsSince(job: Job): number | null;
}

declare module "*/range.js" {
  export function atTime(query: URLSearchParams, time: Record<string, string>): URLSearchParams;
  export function between(query: URLSearchParams): Promise<Record<string, string> | null>;
  export function ended(query: URLSearchParams): string | null;
  export function endOf(query: URLSearchParams): Promise<number | null>;
  export function ranged(query: URLSearchParams): string;
  export function span(query: URLSearchParams): [number | null, (number | null)?];
  export function timeOf(query: URLSearchParams): Record<string, string>;
  export function told(query: URLSearchParams): string;
}

declare module "*/submit.js" {
  export function newJob(): HTMLElement;
}

declare module "*/usage.js" {
  interface Limits {
    seconds: number | null;
    ram_mb: number | null;
  }
  export function limitsOf(job: Job): Limits;
  export function runTime(job: Job, limits?: Limits): Content;
  export function memoryTaken(job: Job, limits?: Limits, liveMb?: number): Content;
  export function liveMemory(): { of(job: Job): number | undefined; refresh(jobs: Job[]): Promise<boolean> };
}
